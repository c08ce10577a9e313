/** Sends writes and records their outcomes, which must match the IDs in the books. */
import { RaftKVError } from "raft-kv";
import type { ReadonlyBooks } from "./books.ts";
import {
  type Caller,
  chance,
  type Feature,
  type Invariant,
  isRefusal,
  isTransient,
  repeated,
} from "./feature.ts";

declare module "./journal.ts" {
  interface Events {
    acknowledged: { id: string; result: unknown };
    /** No attempt was applied, according to the errors. */
    rejected: { id: string };
    /** The writes in the source of an exact restore, and the other ones acknowledged before it. */
    restored: { saved: string[]; later: string[] };
  }
}

/** The share of first attempts that are given up early, which leaves their outcome unknown. */
const ABORTED_SHARE = 0.25;
const ABORTED_AFTER_MS_MAX = 30;
const REPEATED_SHARE = 0.4;

type Send = () => Promise<unknown>;
type SendWithId = (options: { id: string; signal?: AbortSignal }) => Promise<unknown>;

/** Sends a write that has no idempotency key. Resolves to `false` if the shop refuses it. */
export function writeOnce(caller: Caller, id: string, send: Send) {
  return write(caller, id, [send]);
}

/** Sends a write with an idempotency key. Repeats it after a failure, and often after a success. */
export async function writeWithId(caller: Caller, id: string, send: SendWithId) {
  const signal = AbortSignal.timeout(Math.floor(Math.random() * ABORTED_AFTER_MS_MAX));
  const first = chance(ABORTED_SHARE) ? { id, signal } : { id };
  if (!(await write(caller, id, [() => send(first), () => send({ id })]))) return false;
  if (chance(REPEATED_SHARE)) {
    caller.journal.record("acknowledged", { id, result: await send({ id }) });
    caller.reach(`repeat the ID of a ${id.split("-")[0]}`);
  }
  return true;
}

async function write({ journal }: Caller, id: string, attempts: readonly Send[]) {
  let mayBeApplied = false;
  for (const send of attempts) {
    try {
      journal.record("acknowledged", { id, result: await send() });
      break;
    } catch (error) {
      mayBeApplied ||= !(error instanceof RaftKVError) || error.outcome !== "not applied";
      if (isTransient(error) && send !== attempts.at(-1)) continue;
      if (!mayBeApplied) journal.record("rejected", { id });
      if (isRefusal(error)) return false;
      throw error;
    }
  }
  return true;
}

/** The IDs of these features' writes in the books, once for each time that they were applied. */
export function appliedIdsOf(features: readonly Feature[], books: ReadonlyBooks): string[] {
  return features.flatMap((feature) => [...(feature.appliedIds?.(books) ?? [])]);
}

/** The invariants on the writes of all these features. */
export function writeInvariants(features: readonly Feature[]): Record<string, Invariant> {
  const appliedIds = (books: ReadonlyBooks) => appliedIdsOf(features, books);
  return {
    "acknowledged writes are kept": (books, journal) => {
      const acknowledged = new Set(journal.all("acknowledged").map(({ id }) => id));
      return acknowledged.difference(new Set(appliedIds(books)));
    },
    "rejected writes have no effect": (books, journal) => {
      const rejected = new Set(journal.ever("rejected").map(({ id }) => id));
      return rejected.intersection(new Set(appliedIds(books)));
    },
    *"an exact restore brings back the saved writes, and no later one"(books, journal) {
      const applied = new Set(appliedIds(books));
      for (const { saved, later } of journal.all("restored")) {
        yield* new Set(saved).difference(applied);
        yield* new Set(later).intersection(applied);
      }
    },
    "no ID is applied twice": (books) => repeated(appliedIds(books)),
    *"a repeated ID returns the first result"(_books, journal) {
      for (const [id, all] of Map.groupBy(journal.all("acknowledged"), (it) => it.id)) {
        const results = new Set(all.map(({ result }) => JSON.stringify(result)));
        if (results.size > 1) yield `${id} returned ${[...results].join(" and ")}`;
      }
    },
  };
}
