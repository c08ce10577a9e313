/** Decides which keyspaces a restore writes to, and refuses what it cannot do safely. */

import { RaftKVError } from "../../base/errors.ts";
import { TRANSACTION_IDS_KEYSPACE } from "../../shard/protocol/transaction-record.ts";
import { selectKeyspaces } from "./common.ts";
import { HASH_VERSION } from "./format.ts";
import { isSavedGroup } from "./group-names.ts";
import { describeKeyspace, type WantedKeyspace } from "./ports.ts";
import type { BackupKeyspace, BackupView, RestoreOptions } from "./types.ts";

/** Why some parts cannot return to a saved state, by their kinds. */
const NO_EXACT_RESTORE: Readonly<Record<string, string>> = {
  locks: "that would take locks from their holders",
  presence: "it describes the processes that are connected now",
};

/** Why some parts cannot be copied. */
const NO_COPY: Readonly<Record<string, string>> = {
  schedules: "the copy's schedules would be due a second time",
  presence: "its rooms depend on alarms, which a copy lacks",
};

/** Selects the saved keyspaces, except the transactions' IDs, which follow their writes. @throws `NO_SUCH_KEYSPACE`, `INVALID_ARGUMENT` */
export function selectSaved(view: BackupView, options: RestoreOptions): readonly BackupKeyspace[] {
  const { keyspaces, prefix, as, exact } = options;
  const wanted = selectKeyspaces(view.keyspaces, keyspaces, "the backup").filter(
    ({ name }) => name !== TRANSACTION_IDS_KEYSPACE,
  );
  const names = wanted.map(({ name }) => name).join(", ");
  if (as !== undefined && wanted.length !== 1)
    throw refusal(`a copy is of one keyspace: select one of ${names}`);
  if (prefix !== undefined && keyspaces === undefined && wanted.length > 1)
    throw refusal(`a prefix needs the keyspaces that it applies to: select some of ${names}`);
  for (const saved of wanted) {
    const { name, builtIn, ranges } = saved;
    if (as === name) throw refusal(`the copy of ${name} needs another name`, name);
    if (isSavedGroup(name) && (as ?? prefix) !== undefined)
      throw refusal(
        `${name} is a consensus group, which can only be restored whole and under its name`,
      );
    checkPart(name, builtIn?.kind, options);
    // Hashes depend on the keyspace's name.
    const isRehashed = as !== undefined || view.hashVersion !== HASH_VERSION;
    if (exact && isRehashed && ranges.some(({ lost }) => lost)) {
      const message = `the backup of ${name} skipped a lost shard, whose keys cannot be told from newer ones in ${as ?? name}. Restore it with overwrite instead of exact`;
      throw refusal(message, name);
    }
  }
  return wanted;
}

/** Refuses the options that do not suit a built-in part. @throws `INVALID_ARGUMENT` */
export function checkPart(
  name: string,
  kind: string | undefined,
  { exact, prefix, as }: RestoreOptions,
): void {
  if (kind === undefined) return;
  const refuse = (what: string, reason: string | undefined, remedy: string) => {
    if (reason === undefined) return;
    const message = `keyspace ${name} holds the part ${kind}, which cannot be ${what}: ${reason}. ${remedy}`;
    throw refusal(message, name);
  };
  if (prefix !== undefined && kind !== "store")
    refuse("restored by prefix", "its keys are internal", "Restore all of it, or leave it out");
  if (as !== undefined) refuse("copied", NO_COPY[kind], "Restore it into another cluster");
  else if (exact) refuse("restored exactly", NO_EXACT_RESTORE[kind], "Select the other keyspaces");
}

/** The keyspace that a saved one is restored into. */
export function wantedFor(saved: BackupKeyspace, { as }: RestoreOptions): WantedKeyspace {
  const described = describeKeyspace(saved);
  return as === undefined ? described : { ...described, name: as, isCopy: true };
}

function refusal(message: string, keyspace?: string): RaftKVError {
  return new RaftKVError("INVALID_ARGUMENT", message, { keyspace, outcome: "not applied" });
}
