/** Mutation tests: the simulation must detect each bug that is injected into unique indexes. */
import { ShardTransactions } from "../../ts/shard/leader/transactions/shard-transactions.ts";
import { CheckedBatches } from "../../ts/shard/leader/unique/checked-batches.ts";
import { TermReservations } from "../../ts/shard/leader/unique/term-reservations.ts";
import { UniqueTerms } from "../../ts/shard/leader/unique/unique-terms.ts";
import { FINDING } from "../../ts/shard/protocol/unique-terms.ts";
import { detects, type InjectedBug } from "./bug-seeds.ts";
import { patch } from "./patch.ts";
import { simulate } from "./simulation.ts";

const DUPLICATE = /both have the term/;

const BUGS: readonly InjectedBug[] = [
  {
    name: "a probe ignores the reservations of competing writes",
    inject: () => patch(UniqueTerms.prototype, "findReservation", () => async () => FINDING.free),
    violation: DUPLICATE,
  },
  {
    name: "a transaction's terms are not checked",
    inject: () => patch(ShardTransactions.prototype, "afterCheck", () => proceedUnchecked),
    violation: DUPLICATE,
  },
  {
    name: "a bulk step is not checked",
    inject: () => patch(CheckedBatches.prototype, "checkBulk", () => forgetInsertions),
    violation: DUPLICATE,
  },
  {
    name: "a key that gives up a term still counts as its holder",
    inject: () => patch(TermReservations.prototype, "lossesOf", () => () => []),
    violation: /a swap was refused/,
  },
];

function proceedUnchecked(...[, , proceed]: [unknown, unknown, () => void]): void {
  proceed();
}

function forgetInsertions(this: { insertions: Map<unknown, unknown> }): boolean {
  this.insertions.clear();
  return false;
}

detects(BUGS, (seed) => simulate(seed, { duration: 6_000, tasks: ["indexes"], callersPerNode: 0 }));
