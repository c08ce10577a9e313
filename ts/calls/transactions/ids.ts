/** Idempotency keys of transactions: each is one more key in its transaction, holding the result. */

import type { ValuePerKey } from "../../shard/module/module.ts";
import {
  TRANSACTION_IDS_KEYSPACE,
  type TransactionRecord,
} from "../../shard/protocol/transaction-record.ts";

export { TRANSACTION_IDS_KEYSPACE, type TransactionRecord };

/** How long an id is remembered. */
export const TRANSACTION_ID_TTL_MS: number = 24 * 60 * 60_000;

/** Stores a record unless the id is taken, which fails the whole transaction. */
export const transactionIdsModule: ValuePerKey<
  TransactionRecord,
  string,
  TransactionRecord,
  undefined,
  null,
  TransactionRecord
> = {
  kind: "transaction-ids",
  builtInVersion: 1,
  command: (previous, _size, _id, record, context) => {
    if (previous !== undefined) throw new Error("the transaction id is taken");
    context.endsAt = context.now + TRANSACTION_ID_TTL_MS;
    return [undefined, 1, record, 1];
  },
  query: (record) => [record, 1],
};
