/** What a feature of the shop consists of, and helpers for writing one. */
import { RaftKVError, type RaftKVFunctions } from "raft-kv";
import type { ReadonlyBooks } from "./books.ts";
import type { Catalog } from "./catalog.ts";
import type { Journal, Role } from "./journal.ts";
import { REFUSAL } from "./models.ts";
import type { Shop } from "./shop.ts";

/** One process of the shop, as its actions see it. */
export interface Caller {
  readonly shop: Shop;
  readonly journal: Journal;
  /** Stays the same when the process is restarted. */
  readonly name: string;
  readonly role: Role;
  /** Whether some process may run 0.5.0. */
  readonly isMixed: boolean;
  /** The orders that this process has placed, oldest first. */
  readonly placed: string[];
  /** An ID that no process has used, starting with `kind`. */
  newId(kind: string): string;
  /** Nanoseconds on a clock that all processes share and that no fault moves. */
  now(): number;
  metrics(): Promise<string>;
  /** A client with the auditor's role, if the cluster has roles. */
  readonly auditor: (() => Promise<RaftKVFunctions>) | undefined;
  /** Records that one of the feature's `milestones` has happened. */
  reach(milestone: string): void;
  hasReached(milestone: string): boolean;
  /** Whether the ID is older than the last exact restore, which may have undone its changes. */
  isBeforeRestore(id: string): boolean;
  /** Checks the invariants against this process's journal. Returns the violations. */
  audit(): Promise<string[]>;
}

/** Something that every process repeats. It must keep succeeding while a majority is healthy. */
export interface Action {
  /** The longest pause between two runs. */
  readonly pauseMs: number;
  run(caller: Caller): Promise<unknown>;
}

/** Runs until `signal` aborts, also while the shop settles. It is started again if it ends. */
export type Service = (caller: Caller, signal: AbortSignal) => Promise<void>;

/** Returns the violations. Everything in the journal happened before the books were read. */
export type Invariant = (books: ReadonlyBooks, journal: Journal) => Iterable<string>;

export interface Feature {
  /** It fails on 0.5.0, so its actions and services start only when a rolling upgrade has ended. */
  readonly needsThisBuild?: boolean;
  /** It runs only in a cluster with roles, which a rolling upgrade and a fresh node are not. */
  readonly needsRoles?: boolean;
  /** It relies on earlier writes without a transaction, so it stops for an exact restore. */
  readonly stopsForRestore?: boolean;
  readonly actions?: Readonly<Record<string, Action>>;
  readonly services?: Readonly<Record<string, Service>>;
  /** What must happen in each run besides the actions, and in which kinds of process. */
  readonly milestones?: Readonly<Record<string, readonly Role[]>>;
  /** The IDs of its writes in the books, once for each time that they were applied. */
  appliedIds?(books: ReadonlyBooks): Iterable<string>;
  /** What holds at every moment. */
  readonly always?: Readonly<Record<string, Invariant>>;
  /** What holds soon after the actions have stopped. */
  readonly eventually?: Readonly<Record<string, Invariant>>;
}

export const EVERYWHERE: readonly Role[] = ["member", "client"];

/** For a feature that `needsThisBuild`. */
export function catalogOf({ shop }: Caller): Catalog {
  if (shop.catalog === undefined) throw new Error("the catalog is not open");
  return shop.catalog;
}

export function anyOf<Item>(items: readonly Item[]): Item {
  return items[Math.floor(Math.random() * items.length)] as Item;
}

export function chance(share: number): boolean {
  return Math.random() < share;
}

export function sum(numbers: Iterable<number>): number {
  return Iterator.from(numbers).reduce((total, it) => total + it, 0);
}

/** The items that occur more than once. */
export function repeated<Item>(items: Iterable<Item>): Item[] {
  const groups = Map.groupBy(items, (it) => it);
  return [...groups].filter(([, all]) => all.length > 1).map(([item]) => item);
}

/** Whether a command of the shop threw on purpose. */
export function isRefusal(error: unknown): boolean {
  return hasCode(error, "COMMAND_FAILED") && error.message.includes(REFUSAL);
}

export function hasCode(error: unknown, ...codes: RaftKVError["code"][]): error is RaftKVError {
  return error instanceof RaftKVError && codes.includes(error.code);
}

/** Whether an injected fault can explain the error. */
export function isTransient(error: unknown): boolean {
  if (!(error instanceof RaftKVError)) return false;
  // A node is inactive while it reopens after a full disk, and a paused one outlasts a snapshot.
  const { action } = error;
  return (
    action === "retry" || action === "reopen" || hasCode(error, "NOT_ACTIVE", "SNAPSHOT_EXPIRED")
  );
}
