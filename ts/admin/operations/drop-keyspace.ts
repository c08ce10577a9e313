/** Drops a keyspace for an operator, who may have mistaken it for one that nothing uses. */
import { TRANSACTION_IDS_KEYSPACE } from "../../calls/transactions/ids.ts";
import { invalidInput } from "../input.ts";
import { withKeyspace } from "../lookup.ts";
import type { AdminPorts } from "../ports.ts";

/** Options of `dropKeyspace`. */
export interface DropOptions {
  /** Drops it although the application has opened it. */
  readonly force: boolean | undefined;
  /** Only runs the checks. */
  readonly dryRun: boolean | undefined;
}

/** The result of `dropKeyspace`. */
export interface DroppedKeyspace {
  readonly keyspace: string;
  /** As the shards last reported. */
  readonly keys: number;
  readonly dropped: boolean;
}

/** @throws `NO_SUCH_KEYSPACE`, `INVALID_ARGUMENT` if it is in use, `SHARD_BUSY` */
export async function dropKeyspace(
  ports: AdminPorts,
  keyspace: string,
  { force, dryRun }: DropOptions,
): Promise<DroppedKeyspace> {
  const { settings, shards } = await withKeyspace(ports, keyspace, (found) => found);
  if (keyspace === TRANSACTION_IDS_KEYSPACE)
    throw invalidInput(`${keyspace} belongs to raft-kv, and its keys expire by themselves`);
  // Members bind the modules of hosted keyspaces, such as restored copies, on their own.
  if (!force && !settings.isHosted && ports.isBound(keyspace)) {
    throw invalidInput(
      `the application has opened the keyspace ${keyspace}, so nothing was dropped. Deploy it without that keyspace first, or pass --force`,
    );
  }
  const keys = shards.reduce((sum, { statistics }) => sum + (statistics?.keys ?? 0), 0);
  if (!dryRun) await ports.deregister(keyspace);
  return { keyspace, keys, dropped: !dryRun };
}
