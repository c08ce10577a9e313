/** The API of snapshot reads. */

import { encodeQuery } from "../../base/codec/argument.ts";
import { copyKey, type Key, writeKey } from "../../base/codec/key.ts";
import { Writer } from "../../base/codec/writer.ts";
import { RaftKVError } from "../../base/errors.ts";
import { describeInput } from "../../base/validation.ts";
import { guardArguments, throws } from "../../calls/argument-guards.ts";
import {
  type CallSettings,
  DEFAULT_CALL_MS,
  refuse,
  type SnapshotReads,
} from "../../calls/call.ts";
import { SNAPSHOT_KEYSPACES_MAX } from "../../cluster/snapshots/requests.ts";
import type { CallOptions, SnapshotSettings } from "../../config/options/call-options.ts";
import { resultValue } from "../../replica/host/replica.ts";
import { shardRead } from "../../shard/protocol/requests.ts";
import type { MethodsOf } from "../models/define-value.ts";
import { Keyspace } from "./keyspace.ts";
import type { NodeOrClient } from "./keyspace-resolver.ts";
import type { Carried } from "./keyspace-types.ts";
import { NamedKeyspace } from "./named-keyspace.ts";
import type {
  CallResult,
  CallTypes,
  TransactionHost,
  TransactionKeyspace,
} from "./transactions.ts";

type AnyKeyspace = Keyspace<Key, unknown, unknown, unknown, unknown>;

const READ_METHODS = ["query", "queryMany", "list", "entries", "count", "keys", "index"] as const;

type ReadMember = "name" | (typeof READ_METHODS)[number];

/** What a snapshot can include: a keyspace's handle or name, or a store. */
export type SnapshotSource =
  | TransactionKeyspace
  | {
      /** Returns the store's reads as of the snapshot. */
      in(view: Snapshot): unknown;
    };

/** The methods of a keyspace that read, as of a snapshot. For a model, `at` offers its queries. */
export type KeyspaceSnapshot<Space> = Space extends string
  ? KeyspaceSnapshot<Keyspace<Key, unknown, unknown, unknown, unknown>>
  : Pick<Space, ReadMember & keyof Space> &
      ("~functions" extends keyof Space
        ? {
            /** Returns the queries of one key as methods. */
            at(
              key: CallTypes<Space>["key"],
            ): MethodsOf<Carried<Space, "~functions", "query", never>, undefined, CallOptions>;
          }
        : unknown);

/**
 * The view that `RaftKV.snapshot` passes to its callback. Once the callback has ended, its reads
 * reject with `SNAPSHOT_EXPIRED`.
 */
export class Snapshot {
  private readonly host: TransactionHost;
  // It leads to credentials and values, which a logged view must not reveal.
  readonly #pinned: ReadonlyMap<string, PinnedKeyspace>;

  /** @internal Created by `snapshot`. */
  constructor(host: TransactionHost, names: readonly string[], reads: SnapshotReads) {
    this.host = host;
    this.#pinned = new Map(names.map((it) => [it, new PinnedKeyspace(it, host.endpoint, reads)]));
  }

  /**
   * Reads one key as of the snapshot.
   *
   * @param keyspace - The handle or name of one of the snapshot's keyspaces.
   * @param key - The key to read.
   * @param arg - The argument for the module's `query`.
   * @param options - Timeout and abort signal.
   * @returns The module's result, or `undefined` if the key did not exist.
   * @throws `QUERY_FAILED` if the module throws, or as `keyspace`.
   */
  query<Space extends TransactionKeyspace, const Arg extends CallTypes<Space>["query"]>(
    keyspace: Space,
    key: CallTypes<Space>["key"],
    arg: Arg,
    options?: CallOptions,
  ): Promise<CallResult<Space, "query", Arg> | undefined> {
    try {
      return this.pin(keyspace).query(key as Key, arg, options) as Promise<never>;
    } catch (error) {
      return refuse(error);
    }
  }

  /**
   * Returns a keyspace as of the snapshot.
   *
   * @param keyspace - The handle or name of one of the snapshot's keyspaces.
   * @returns Its `query`, `queryMany`, `list`, `entries`, `count`, `keys`, `index` and `at`.
   * @throws `INVALID_ARGUMENT` if the snapshot does not include the keyspace.
   */
  keyspace<Space extends TransactionKeyspace>(keyspace: Space): KeyspaceSnapshot<Space> {
    const pinned = this.pin(keyspace);
    const methods = READ_METHODS.map((name) => [name, pinned[name].bind(pinned)]);
    const view = { name: pinned.name, ...Object.fromEntries(methods) };
    if (keyspace instanceof NamedKeyspace)
      view.at = (key: unknown, ...surplus: unknown[]) => keyspace.methodsOf(pinned, key, surplus);
    return view;
  }

  /** @internal The handle whose reads go to the snapshot. */
  pin(keyspace: unknown): AnyKeyspace {
    const handle = handleOf(this.host, keyspace);
    const { name } = handle;
    const pinned = this.#pinned.get(name);
    if (pinned !== undefined) {
      handle.findFor(this.host.endpoint, "snapshot");
      return pinned;
    }
    const message = `the snapshot does not include the keyspace ${name}. Add it to the first argument of kv.snapshot`;
    throw new RaftKVError("INVALID_ARGUMENT", message, { keyspace: name });
  }
}

guardArguments(Snapshot, "view", {
  query: "keyspace, key, argument, options",
  keyspace: { takes: "keyspace", fails: throws },
});

/** Reuses a handle's validation, tracing and paging, and sends its reads to a snapshot. */
class PinnedKeyspace extends Keyspace<Key, unknown, unknown, unknown, unknown> {
  private readonly caller: NodeOrClient;
  private readonly reads: SnapshotReads;

  constructor(name: string, endpoint: NodeOrClient, reads: SnapshotReads) {
    super(name, endpoint);
    this.caller = endpoint;
    this.reads = reads;
  }

  override command(): Promise<never> {
    const message = "a snapshot is read-only. Send commands through the keyspace's own handle";
    return refuse(new RaftKVError("INVALID_ARGUMENT", message, { keyspace: this.name }));
  }

  protected override scanning(call: CallSettings): CallSettings {
    this.reads.checkUsable();
    return { ...call, snapshot: this.reads };
  }

  protected override sendQuery(key: Key, arg: unknown, call: CallSettings): Promise<unknown> {
    const { caller, reads } = this;
    reads.checkUsable();
    const keyspace = this.findFor(caller, "snapshot");
    keyspace.checks?.queries.check(arg);
    const ownKey = copyKey(key);
    writer.reset();
    writeKey(writer, ownKey);
    const place = caller.gateway().core.engine.hashKey(keyspace.number, writer.copy());
    // Only a removed keyspace has no hash function, and no range contains this hash.
    const { hash, fingerprint } = place ?? { hash: -1, fingerprint: 0 };
    const request = encodeQuery(shardRead.answer(ownKey, hash, fingerprint, arg));
    const answer = reads.read(keyspace, hash, request, call).then(resultValue);
    return keyspace.parsed("query", ownKey, arg, answer);
  }
}

const writer = new Writer(256);

/** @internal Validates the arguments of `RaftKV.snapshot`, and returns the function that runs it. */
export function planSnapshot<Result>(
  host: TransactionHost,
  sources: unknown,
  callback: (view: Snapshot) => Result | PromiseLike<Result>,
): (settings: SnapshotSettings) => Promise<Result> {
  if (!Array.isArray(sources) || sources.length === 0 || sources.length > SNAPSHOT_KEYSPACES_MAX) {
    const message = `snapshot takes an array of 1 to ${SNAPSHOT_KEYSPACES_MAX} keyspaces or stores, as in kv.snapshot([accounts], async (view) => { ... }), not ${describeInput(sources)}`;
    throw new RaftKVError("INVALID_ARGUMENT", message);
  }
  if (typeof callback !== "function") {
    const message = "snapshot takes a function such as async (view) => { ... }";
    throw new RaftKVError("INVALID_ARGUMENT", message);
  }
  const handles = Array.from(sources, (it) => handleOf(host, it?.snapshotKeyspace ?? it));
  return async (settings) => {
    const { snapshots } = await host.endpoint.access();
    const limit = { timeout: Math.min(settings.timeout, DEFAULT_CALL_MS), signal: settings.signal };
    const identify = (handle: AnyKeyspace) => {
      const { name, number } = handle.findFor(host.endpoint, "snapshot");
      return { name, number };
    };
    const found = handles.map((it) => it.afterShardLookup(limit, () => identify(it)));
    const byName = new Map((await Promise.all(found)).map((it) => [it.name, it]));
    const keyspaces = [...byName.values()].sort((a, b) => a.number - b.number);
    const names = keyspaces.map(({ name }) => name);
    return snapshots.run(keyspaces, settings, (reads) =>
      callback(new Snapshot(host, names, reads)),
    );
  };
}

function handleOf(host: TransactionHost, keyspace: unknown): AnyKeyspace {
  const handle = typeof keyspace === "string" ? host.keyspace(keyspace) : keyspace;
  if (!(handle instanceof Keyspace)) {
    const message = `a snapshot reads a keyspace from openKeyspace or its name, not ${describeInput(keyspace)}. To read a store, use store.in(view)`;
    throw new RaftKVError("INVALID_ARGUMENT", message);
  }
  return handle;
}
