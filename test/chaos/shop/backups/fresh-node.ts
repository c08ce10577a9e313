/** Restores or imports a copy of the shop into a fresh node, and judges it there. */
import { createNode } from "raft-kv";
import { readBooks } from "../books.ts";
import { alwaysWithout, checkShop, judge, SETTLED, untilEmpty } from "../checker.ts";
import { onlyCategory } from "../features/bulk.ts";
import { FEATURES } from "../features/index.ts";
import { Journal } from "../journal.ts";
import { KEYSPACES } from "../shop.ts";
import { Workload } from "../workload.ts";
import { appliedIdsOf } from "../writes.ts";
import { ADMIN, runCli } from "./cli.ts";
import type { CopySpan } from "./timeline.ts";

/** A backup, a restore point or an export. */
export interface Copy {
  readonly kind: "backup" | "point" | "export";
  readonly location: string;
  /** Selects a point at its location. */
  readonly time?: number;
  /** The keyspaces that it says it leaves out. An export has only one. */
  readonly lacking: readonly string[];
  /** The prefix of an export of the products. */
  readonly category?: string | undefined;
  readonly span: CopySpan;
}

/** What a fresh node found in a copy. */
export interface Verdict {
  readonly violations: readonly string[];
  /** The shop's keyspaces in it. An early point is older than some. */
  readonly keyspaces: readonly string[];
  /** The IDs of the writes in it. */
  readonly saved: string[];
}

type Node = ReturnType<typeof createNode>;

/** After a jump, a shard's clock stays ahead of a fresh node's, and so do its deadlines. */
const TIMED = [
  "every alarm fires",
  "every TTL ends",
  "every job runs",
  "every count is appended and consumed",
];
const UNTIMED = Object.fromEntries(Object.entries(SETTLED).filter(([it]) => !TIMED.includes(it)));

/** @param folder - The folder with the journals of the shop that was copied. */
export async function judgeCopy(
  copy: Copy,
  folder: string,
  haveClocksMoved: boolean,
): Promise<Verdict> {
  const admin = copy.kind === "export" ? { admin: ADMIN } : {};
  const node = createNode({ dataDir: ":memory:", logger: null, ...admin });
  let workload: Workload | undefined;
  try {
    await node.fleet.activate("fresh");
    await node.kv.init();
    const own = { folder: `${folder}-copies`, undoneFrom: copy.span.beforeRestore };
    workload = await Workload.open(
      { ...own, name: "fresh", role: "member", isMixed: false },
      { node, now: () => Number(process.hrtime.bigint()) },
    );
    const keyspaces = await load(copy, node);
    const { shop, journal } = workload.caller;
    const inherited = Journal.read(folder, copy.span);
    const books = await readBooks(shop);
    const invariants =
      copy.category === undefined
        ? alwaysWithout(copy.lacking)
        : { "an export has exactly its prefix": onlyCategory(copy.category) };
    let violations = judge(books, inherited, invariants);
    if (violations.length === 0 && copy.lacking.length === 0) {
      // The jobs, alarms, TTLs and hook calls that were pending must catch up.
      workload.services.start();
      const settled = haveClocksMoved ? UNTIMED : SETTLED;
      violations = await untilEmpty(() => checkShop(shop, inherited.copy(journal), settled));
    }
    return { violations, keyspaces, saved: appliedIdsOf(FEATURES, books) };
  } finally {
    await workload?.stop();
    await node.close();
  }
}

/** Returns the keyspaces that it has filled. */
async function load({ kind, location, time, lacking }: Copy, { fleet }: Node): Promise<string[]> {
  if (kind === "export") {
    const keyspaces = KEYSPACES.filter((name) => !lacking.includes(name));
    await runCli(fleet.adminAddress!, ["import", location, "--keyspace", ...keyspaces]);
    return keyspaces;
  }
  const saved = (await fleet.admin.backupStatus(location, { time })).keyspaces;
  const keyspaces = KEYSPACES.filter((name) => saved.some((it) => it.name === name));
  if (keyspaces.length > 0) await fleet.admin.restore(location, { time, keyspaces });
  return keyspaces;
}
