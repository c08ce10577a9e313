/**
 * Transactions are atomic, strictly serializable and applied once, and their outcomes are truthful
 * (docs/guide/guarantees.md). Each account lists its entries, so a value shows its whole history.
 */
import assert from "node:assert/strict";

/** The ID of a transfer, and the amount that it added to one account. */
export type LedgerEntry = readonly [id: string, amount: number];

/** The entries of some accounts, as one call found them. */
export type LedgerView = ReadonlyMap<string, readonly LedgerEntry[]>;

/** What the scans of one keyspace found in a snapshot. */
export interface LedgerScan {
  readonly entries: LedgerView;
  readonly keys: readonly string[];
  readonly count: number;
}

/** A transfer. Its amounts add up to zero. */
export interface Transfer {
  readonly id: string;
  readonly amounts: ReadonlyMap<string, number>;
  /** The entries of each account that had been acknowledged or read before it was sent. */
  readonly causes: ReadonlyMap<string, readonly string[]>;
  /** Unknown until its caller is told otherwise. */
  outcome: "unknown" | "committed" | "not applied";
}

const idsOf = (entries: readonly LedgerEntry[] = []) => entries.map(([id]) => id);

/** Checks what calls observe, at once and against the final values. */
export class LedgerChecker {
  private readonly transfers = new Map<string, Transfer>();
  /** The longest list of each account that any finished call has shown to be committed. */
  private readonly known = new Map<string, readonly string[]>();

  begin(amounts: ReadonlyMap<string, number>): Transfer {
    const [id, causes] = [`t${this.transfers.size}`, new Map(this.known)];
    const transfer: Transfer = { id, amounts, causes, outcome: "unknown" };
    this.transfers.set(transfer.id, transfer);
    return transfer;
  }

  /** Call before a read or transaction. The returned function checks the accounts that it found. */
  beginRead(what: string): (view: LedgerView) => void {
    const before = new Map(this.known);
    return (view) => {
      for (const [account, entries] of view) {
        const ids = idsOf(entries);
        const missed = before.get(account)?.[ids.length];
        if (missed !== undefined) throw new Error(`${what} missed ${missed} on ${account}`);
        this.learn(what, account, ids);
      }
      this.checkWhole(what, view);
    };
  }

  /**
   * A snapshot shows one moment between the call and the start of its callback
   * (docs/guide/snapshots.md). Call this before the former and its result at the latter, which
   * returns the check of a view of all accounts.
   */
  beginSnapshot(): () => (view: LedgerView, scans: readonly LedgerScan[]) => void {
    const judge = this.beginRead("a snapshot");
    return () => {
      const sent = this.transfers.size;
      return (view, scans) => {
        judge(view);
        const late = new Set([...this.transfers.keys()].slice(sent));
        for (const id of new Set([...view.values()].flatMap(idsOf))) {
          if (late.has(id)) throw new Error(`a snapshot has ${id}, which was sent after it began`);
          this.checkCauses("a snapshot", id, view);
        }
        checkScans(view, scans);
      };
    };
  }

  /** Call before a backup. The returned function checks that it shows one moment of all accounts. */
  beginBackup(): (view: LedgerView) => void {
    const judge = this.beginRead("a backup");
    return (view) => {
      judge(view);
      for (const id of new Set([...view.values()].flatMap(idsOf)))
        this.checkCauses("a backup", id, view);
    };
  }

  private checkCauses(what: string, id: string, view: LedgerView): void {
    for (const [account, causes] of this.transfers.get(id)?.causes ?? []) {
      const missed = causes[view.get(account)?.length ?? 0];
      if (missed !== undefined)
        throw new Error(`${what} has ${id} without its cause ${missed} on ${account}`);
    }
  }

  /** Records that a transfer was appended to exactly these lists. */
  committed(transfer: Transfer, before: LedgerView): void {
    transfer.outcome = "committed";
    for (const [account, entries] of before)
      this.learn(transfer.id, account, [...idsOf(entries), transfer.id]);
  }

  /** `last` holds the final value of every account. */
  check(last: LedgerView): void {
    this.beginRead("the final read")(last);
    for (const { id, amounts, outcome } of this.transfers.values()) {
      const isApplied = [...amounts.keys()].some((it) => idsOf(last.get(it)).includes(id));
      if (outcome === (isApplied ? "not applied" : "committed"))
        throw new Error(`${id} was wrongly reported as ${outcome}`);
    }
    checkSerialOrder([...last.values()].map(idsOf));
  }

  /** Committed lists of one account are prefixes of each other. */
  private learn(what: string, account: string, ids: readonly string[]): void {
    if (new Set(ids).size < ids.length)
      throw new Error(`${what} found a transfer applied twice on ${account}`);
    const known = this.known.get(account) ?? [];
    const at = ids.findIndex((id, at) => at < known.length && known[at] !== id);
    if (at >= 0) throw new Error(`${what} has ${ids[at]} on ${account} in place of ${known[at]}`);
    if (ids.length > known.length) this.known.set(account, ids);
  }

  /** A view of all accounts that passes this has a total of zero. */
  private checkWhole(what: string, view: LedgerView): void {
    const found = new Map([...view].map(([account, entries]) => [account, new Map(entries)]));
    for (const id of new Set([...view.values()].flatMap(idsOf))) {
      for (const [account, amount] of this.transfers.get(id)?.amounts ?? []) {
        if (found.has(account) && found.get(account)?.get(id) !== amount)
          throw new Error(`${what} holds half of ${id}: ${account} lacks it`);
      }
    }
  }
}

/** A view never changes, so later scans agree with its queries. */
function checkScans(view: LedgerView, scans: readonly LedgerScan[]): void {
  const existing = [...view].filter(([, entries]) => entries.length > 0);
  assert.deepEqual(
    {
      entries: new Map(scans.flatMap(({ entries }) => [...entries])),
      keys: scans.flatMap(({ keys }) => keys).sort(),
      count: scans.reduce((sum, { count }) => sum + count, 0),
    },
    {
      entries: new Map(existing),
      keys: existing.map(([account]) => account).sort(),
      count: existing.length,
    },
    "the scans of a snapshot differ from its queries",
  );
}

/** Some order of all transfers must agree with the order on every account. */
function checkSerialOrder(lists: string[][]): void {
  while (lists.some((list) => list.length > 0)) {
    const heads = lists.flatMap((list) => list.slice(0, 1));
    const next = heads.find((id) => lists.every((list) => list.indexOf(id) <= 0));
    if (next === undefined) throw new Error(`accounts disagree on the order of ${heads}`);
    for (const list of lists) if (list[0] === next) list.shift();
  }
}
