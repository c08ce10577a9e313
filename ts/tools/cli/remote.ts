/** The cluster interfaces of backup, restore, export and import, over HTTP. */

import { randomUUID } from "node:crypto";
import { fromJson } from "../../admin/json.ts";
import type { IdStore } from "../../backup/id-store.ts";
import type {
  BackupSource,
  ChunkBatch,
  ClusterDescription,
  KeyspaceDescription,
  OpenedRange,
  PlacedEntries,
  Registration,
  RestoreTarget,
  SnapshotSource,
  TargetKeyspace,
} from "../../backup/ports.ts";
import { ERROR_CODES, type ErrorAction, type ErrorCode, RaftKVError } from "../../base/errors.ts";
import { chunksOf } from "../../calls/rpc/spool.ts";
import { outdatedError } from "../../cluster/placement/feature-level.ts";
import { packIds } from "../../shard/protocol/command-id.ts";
import type { ConflictRule } from "../../shard/protocol/requests.ts";
import { isLargeChunk } from "../../shard/protocol/scan.ts";
import { CallFailed, type Connection, StaleConnection } from "./connection.ts";

/** The timeout for closing a scan after an interruption. */
const CLOSE_TIMEOUT_MS = 1_000;
/** Every pooled connection may be stale, and there is one per chunk in flight. */
const STALE_RETRIES_MAX = 8;

/** A backup source and restore target backed by a node's admin server. */
export class RemoteCluster implements BackupSource {
  readonly snapshots: SnapshotSource = {
    take: (keyspaces) => this.call("backup/cut", { keyspaces }),
    renew: (handle) => this.call("backup/renew", { ...handle }),
    release: (handle) => this.call("backup/release", { ...handle }, this.cleanupSignal()),
  };
  readonly ids: IdStore = {
    list: ({ name, number }, query) => this.call("backup/ids", { keyspace: name, number, query }),
    write: ({ name, number, owner }, ids) =>
      this.call("restore/ids", { keyspace: name, number, owner, ids: base64(packIds(ids)) }),
  };
  private readonly server: Connection;
  private readonly signal: AbortSignal | undefined;

  constructor(server: Connection, signal?: AbortSignal) {
    this.signal = signal;
    this.server = server;
  }

  async describe({ withGroups = true } = {}): Promise<ClusterDescription> {
    const cluster = await this.call<ClusterDescription>("backup/describe", { withGroups });
    if (cluster.servesIds !== true) throw outdatedError(this.server.address);
    return cluster;
  }

  open({ name, number }: Registration, from: number): Promise<OpenedRange> {
    // A node of 0.5.0 needs `allowsPartial`.
    return this.call("backup/open", { keyspace: name, number, from, allowsPartial: true });
  }

  next(reading: string, pieces = 1): Promise<ChunkBatch | null> {
    return this.call("backup/next", { reading, pieces });
  }

  async close(reading: string): Promise<void> {
    await this.call("backup/close", { reading }, this.cleanupSignal());
  }

  private cleanupSignal(): AbortSignal | undefined {
    return this.signal?.aborted ? AbortSignal.timeout(CLOSE_TIMEOUT_MS) : this.signal;
  }

  /** The same cluster as a restore target. */
  get target(): RestoreTarget {
    return {
      source: this,
      inspect: (keyspaces) => this.register("restore/inspect", keyspaces),
      begin: (keyspaces) => this.register("restore/begin", keyspaces),
      hold: async (keyspaces, by) => {
        const isNew = keyspaces.some(({ blocks, hasHookCalls }) => blocks ?? hasHookCalls);
        await this.call(isNew ? "restore/block" : "restore/hold", { keyspaces, by }).catch(
          (error) => {
            if (error.code !== "NOT_FOUND" || !error.message.includes("restore/block")) throw error;
            const message =
              "this restore needs members that are newer than 0.5.0. Finish the upgrade first";
            throw new RaftKVError("UPGRADE_REQUIRED", message);
          },
        );
      },
      release: (keyspaces, by) =>
        this.call("restore/release", { keyspaces, by }, this.cleanupSignal()),
      mark: async ({ name, number, owner }, step) => {
        await this.call("restore/mark", { keyspace: name, number, owner, step });
      },
      check: (keyspace, entries, rule = { overwrite: false }) =>
        this.send("restore/check", keyspace, entries, rule),
      convert: async (keyspace, entries) => {
        const reply = await this.send<{ entries: string }>("restore/convert", keyspace, entries);
        return Buffer.from(reply.entries, "base64");
      },
      swap: async (keyspace, entries) => {
        await this.send("restore/swap", keyspace, entries, { overwrite: true });
      },
      place: (keyspace, entries, rule) => this.send("restore/place", keyspace, entries, rule),
    };
  }

  private async register(
    operation: string,
    keyspaces: readonly KeyspaceDescription[],
  ): Promise<readonly TargetKeyspace[]> {
    // Refuses a node from before 0.5.0, before anything has changed.
    await this.describe();
    return (await this.call<{ keyspaces: TargetKeyspace[] }>(operation, { keyspaces })).keyspaces;
  }

  private async send<Reply = PlacedEntries>(
    operation: string,
    { name, number, owner }: Registration,
    entries: Uint8Array,
    rule?: ConflictRule,
  ): Promise<Reply> {
    const request = { keyspace: name, number, owner, ...rule };
    if (!isLargeChunk(entries))
      return this.call(operation, { ...request, entries: base64(entries) });
    const upload = randomUUID();
    for (const chunk of chunksOf(upload, entries)) {
      await this.call("restore/upload", { ...chunk, bytes: base64(chunk.bytes) });
    }
    return this.call(operation, { ...request, upload });
  }

  private async call<T>(
    operation: string,
    args: Readonly<Record<string, unknown>>,
    signal = this.signal,
  ): Promise<T> {
    for (let retries = 0; ; retries++) {
      try {
        return await this.server.call<T>(operation, args, signal);
      } catch (error) {
        if (!(error instanceof CallFailed)) throw error;
        if (!(error instanceof StaleConnection) || retries === STALE_RETRIES_MAX)
          throw toRaftKVError(error);
        // Only this request is not idempotent: a repeat could skip a chunk. The scan is reopened.
        if (operation === "backup/next")
          throw new RaftKVError("NO_LEADER", `the shard scan was interrupted: ${error.message}`);
      }
    }
  }
}

function base64(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("base64");
}

/** Rebuilds the node's error. Unknown codes, such as `NO_ANSWER`, become `BACKUP_FAILED`. */
function toRaftKVError({ code, message, action, fields }: CallFailed): RaftKVError {
  const isKnown = (ERROR_CODES as readonly string[]).includes(code);
  const known = isKnown ? (code as ErrorCode) : "BACKUP_FAILED";
  const key = fields.key === undefined ? undefined : fromJson(fields.key);
  return new RaftKVError(known, message, { ...fields, key, action: action as ErrorAction });
}
