/** Checks transaction requests against the rights of a client's role. */
import { decodeValue } from "../../base/codec/value.ts";
import { denialText, may, type Right, type Role } from "../../base/roles.ts";
import type { ValuePerKey } from "../../shard/module/module.ts";
import type {
  DecideRequest,
  KeyPlan,
  Operation,
  TransactionReply,
  TransactionRequest,
} from "../../shard/protocol/transaction-messages.ts";
import { isRecordOf, TRANSACTION_IDS_KEYSPACE } from "../../shard/protocol/transaction-record.ts";

/** What the checks need of a local shard. */
export interface CheckedShard {
  readonly keyspace: string;
  readonly module: Pick<ValuePerKey, "isCheck">;
}

type Need = readonly [right: Right, keyspace: string];

/**
 * The reply to a valid request for the shard `home` that the role does not allow. `shardOf` finds
 * the shards of its other parts. The keys of one that is not here never run.
 */
export function roleDenial(
  role: Role,
  request: TransactionRequest,
  home: CheckedShard,
  shardOf: (id: number) => CheckedShard | undefined,
): TransactionReply | undefined {
  for (const [right, keyspace] of needsOf(role, request, home, shardOf)) {
    if (may(role, right, keyspace)) continue;
    const message = denialText(role.name, right, keyspace);
    return { type: "rejected", code: "ACCESS_DENIED", message };
  }
  return undefined;
}

/** The return type makes the compiler reject a request type that is missing here. */
function needsOf(
  role: Role,
  request: TransactionRequest,
  home: CheckedShard,
  shardOf: (id: number) => CheckedShard | undefined,
): Need[] {
  switch (request.type) {
    case "reserve":
    case "dryRun":
    case "prepare":
      return needsOfKeys(role, request.keys, home);
    case "decide": {
      const keys = [...request.keys];
      const parts = request.parts?.flatMap(([id, count]) => {
        const [own, shard] = [keys.splice(0, count), shardOf(id)];
        return shard === undefined ? [] : needsOfKeys(role, own, shard);
      });
      // Even a refusal is logged on the home shard, whichever parts the request names.
      const atHome = needsOfKeys(role, parts ? request.keys.slice(-1) : keys, home);
      return [...(parts ?? []), ...atHome, ...needsOfTerms(request)];
    }
    // These affect only the caller's own reservations and intents.
    case "renew":
    case "release":
    case "resolve":
      return home.keyspace === TRANSACTION_IDS_KEYSPACE ? [] : [["read", home.keyspace]];
    // `isAllowed` reserves these for members.
    case "probe":
    case "recover":
      return [["write", "*"]];
  }
}

function needsOfKeys(role: Role, keys: readonly KeyPlan[], shard: CheckedShard): Need[] {
  const { keyspace } = shard;
  const isOwnId = ([key]: KeyPlan) => isRecordOf(role.name, key);
  // A role that writes nothing needs no ids, and must not fill their budget.
  if (keyspace === TRANSACTION_IDS_KEYSPACE && role.write.size > 0 && keys.every(isOwnId))
    return [];
  if (may(role, "write", keyspace)) return [];
  const writes = keys.some(([, operations]) => operations.some((it) => isWrite(it, shard)));
  return [[writes ? "write" : "read", keyspace]];
}

function isWrite([isCommand, argument]: Operation, { module }: CheckedShard): boolean {
  try {
    return isCommand && !module.isCheck?.(decodeValue(argument));
  } catch {
    return true;
  }
}

/** The home shard looks relayed terms up in their indexes, and its reply shows which are taken. */
function needsOfTerms({ gains, termChanges }: DecideRequest): Need[] {
  const changes = termChanges?.flatMap((change) => [change, ...change.after]) ?? [];
  return [...(gains ?? []), ...changes].map(({ keyspace }) => ["write", keyspace]);
}
