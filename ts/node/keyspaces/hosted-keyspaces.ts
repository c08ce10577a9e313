/** Binds the modules of the built-in keyspaces that clients use. */

import { RaftKVError } from "../../base/errors.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import { schedule } from "../../cluster/timer.ts";
import type { ValuePerKey } from "../../shard/module/module.ts";
import type { Core } from "../core/core.ts";
import { isForeign } from "./built-in-modules.ts";
import type { LocalKeyspaces } from "./local-keyspaces.ts";

const RETRY_MS = 1_000;

/**
 * Binds every keyspace that the directory marks as hosted, so that any member can lead its shards.
 * The directory is the only record, which covers restarts and new members alike. It also replaces a
 * module of another kind, which remains bound when a name is removed and used again.
 */
export class HostedKeyspaces {
  private readonly core: Core;
  private readonly keyspaces: LocalKeyspaces;
  /** The keyspace number last handled for each name. A recreated keyspace has a new number. */
  private readonly handled = new Map<string, number>();
  private cancelRetry: (() => void) | undefined;
  private isStopped = false;

  constructor(core: Core, keyspaces: LocalKeyspaces) {
    this.core = core;
    this.keyspaces = keyspaces;
  }

  /** Binds the keyspaces added since the last call. Failures become warnings. */
  async bindAll(): Promise<void> {
    const bindings: Promise<void>[] = [];
    for (const entry of this.keyspaces.directory?.keyspaces.values() ?? []) {
      if (this.handled.get(entry.name) === entry.number) continue;
      const { settings } = entry;
      if (!settings.isHosted && !isForeign(this.keyspaces.find(entry.name)?.module, settings))
        continue;
      this.handled.set(entry.name, entry.number);
      bindings.push(this.bind(entry).catch((error) => this.failed(entry.name, error)));
    }
    await Promise.all(bindings);
  }

  stop(): void {
    this.isStopped = true;
    this.cancelRetry?.();
  }

  private async bind({ name, settings }: KeyspaceEntry): Promise<void> {
    const { builtIn } = settings;
    const module = builtIn ? this.keyspaces.builtIns.find(builtIn) : unopenedModule(name);
    if (module === undefined) {
      const message = "its module comes from a newer raft-kv; upgrade this node";
      throw new RaftKVError("INVALID_MODULE", message, { keyspace: name });
    }
    const keyspace = this.keyspaces.get(name);
    if (isForeign(keyspace.module, settings)) keyspace.isOutdated = true;
    const former = keyspace.predatesRemoval ? "replaced" : "stays";
    const binding = this.keyspaces.bind(name, { module, hook: null, expiry: null }, former);
    // The application's own module replaces the placeholder.
    if (builtIn === undefined) keyspace.isOutdated = true;
    await binding;
  }

  private failed(name: string, error: unknown): void {
    if (this.isStopped) return;
    this.core.warn(`could not host keyspace ${name} for clients`, error);
    if (error instanceof RaftKVError && error.code === "INVALID_MODULE") return;
    this.handled.delete(name);
    this.cancelRetry?.();
    this.cancelRetry = schedule(RETRY_MS, () => void this.bindAll());
  }
}

/** Refuses every call until the application opens the keyspace on this member. */
function unopenedModule(keyspace: string): ValuePerKey {
  const refuse = (): never => {
    const message = `keyspace ${keyspace} now has another module, which its leader has not bound: call openKeyspace on every member`;
    throw new RaftKVError("MODULE_NOT_BOUND", message, { keyspace });
  };
  return { command: refuse, query: refuse };
}
