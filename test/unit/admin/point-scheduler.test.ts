/** Who writes restore points and when, in virtual time, and what the status says about it. */
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { PointScheduler } from "../../../ts/admin/backup/point-scheduler.ts";
import {
  type RestorePointFacts,
  restorePointFindings,
} from "../../../ts/admin/status/restore-points.ts";
import type { RestorePoint } from "../../../ts/backup/points/catalog.ts";
import type { Omission } from "../../../ts/backup/types.ts";
import { RaftKVError } from "../../../ts/base/errors.ts";
import { pause } from "../../../ts/base/flow/deadline.ts";
import {
  applyRestorePointCommand,
  type RestorePointsRecord,
  withHeldGroups,
} from "../../../ts/cluster/placement/restore-points.ts";
import { emptyFleet, type FleetNode } from "../../../ts/cluster/placement/state.ts";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const SETTINGS = { to: "/points", every: MINUTE, keep: 72 * HOUR };

const pass = (ms: number) => vi.advanceTimersByTimeAsync(ms);

beforeEach(() => void vi.useFakeTimers({ now: Date.UTC(2030, 0, 1) }));
afterEach(() => void vi.useRealTimers());

/** Schedulers that share the fleet's record and a destination. */
class Cluster {
  record: RestorePointsRecord | undefined;
  isRestoring = false;
  hasData = true;
  incident: string | undefined;
  omitted: Omission[] = [];
  hasPointsOfOthers = false;
  writeMs = 100;
  /** The writer of each committed point. */
  readonly points: number[] = [];
  readonly attempts: number[] = [];
  readonly warnings: string[] = [];
  readonly cutOff = new Set<number>();
  readonly failing = new Set<number>();
  readonly blind = new Set<number>();
  readonly members = new Map<number, PointScheduler>();
  writing = 0;
  writingMax = 0;
  expiries = 0;

  constructor(...nodes: number[]) {
    for (const node of nodes) this.start(node);
  }

  start(node: number): void {
    const scheduler = new PointScheduler(
      {
        node,
        nodeName: `node-${node}`,
        lockPeriod: 30_000,
        record: () => this.record,
        send: async (command) => {
          await pause(5);
          if (this.cutOff.has(node)) throw new RaftKVError("NO_LEADER", "no quorum");
          const next = applyRestorePointCommand(this.record, command);
          this.record = next ?? this.record;
          return next !== undefined;
        },
        isRestoring: () => this.isRestoring,
        syncDirectory: async () => undefined,
        hasKeys: () => this.hasData,
        hasData: async () => this.hasData,
        hasPointsOfOthers: async () => this.hasPointsOfOthers,
        isOnlyWriter: () => this.members.size === 1,
        hasPoint: async () => !this.blind.has(node),
        write: ({ signal, beforeCommit }) => this.write(node, signal, () => beforeCommit(["a"])),
        expire: async () => void this.expiries++,
        warn: ({ message }) => this.warnings.push(message),
        info: () => undefined,
      },
      SETTINGS,
    );
    this.members.set(node, scheduler);
    onTestFinished(() => void scheduler.close());
  }

  async stop(node: number): Promise<void> {
    await Promise.all([this.members.get(node)?.close(), pass(10)]);
  }

  findings(facts: Partial<RestorePointFacts> = {}) {
    const ids = [...this.members.keys()];
    const node = (id: number) => ({ id, name: `node-${id}` }) as FleetNode;
    const nodes = new Map(ids.map((id) => [id, node(id)]));
    const report = (id: number) => this.report(this.members.get(id)?.destinationProblem);
    return restorePointFindings({
      fleet: { ...emptyFleet(), nodes, ...(this.record && { restorePoints: this.record }) },
      reports: new Map(ids.map((id) => [`node-${id}`, report(id)])),
      isComplete: true,
      isRestoring: this.isRestoring,
      now: Date.now(),
      ...facts,
    });
  }

  report(problem?: string) {
    return { ...SETTINGS, now: Date.now(), isStarted: true, problem };
  }

  private async write(node: number, signal: AbortSignal, beforeCommit: () => Promise<void>) {
    const time = Date.now();
    this.attempts.push(node);
    this.writingMax = Math.max(this.writingMax, ++this.writing);
    try {
      await pause(this.writeMs, signal);
      signal.throwIfAborted();
      if (this.failing.has(node)) throw new RaftKVError("BACKUP_FAILED", "the bucket is full");
      await beforeCommit();
      const point = { id: `${this.points.push(node)}`, time, keys: 1, uploadedBytes: 1 };
      return { point: point as RestorePoint, omitted: this.omitted, incident: this.incident };
    } finally {
      this.writing--;
    }
  }
}

test("one member writes a point per interval, and expires old ones hourly", async () => {
  const cluster = new Cluster(1, 2, 3);
  await pass(90 * MINUTE);
  expect(new Set(cluster.attempts).size).toBe(1);
  expect(cluster.points.length).toBeGreaterThanOrEqual(88);
  expect(cluster.points.length).toBeLessThanOrEqual(90);
  expect(cluster.expiries).toBe(2);
  expect(cluster.findings()).toMatchObject({ view: { state: "ok" }, problems: [], warnings: [] });
});

test("points that take longer than the interval and the lock period do not overlap", async () => {
  const cluster = new Cluster(1, 2, 3);
  cluster.writeMs = 3 * MINUTE;
  await pass(10 * MINUTE);
  expect([cluster.points, cluster.writingMax]).toEqual([[1, 1, 1], 1]);
});

test.each([
  ["between points", 100],
  ["during a point", 20_000],
])("another member takes over from one that stops %s", async (_, writeMs) => {
  const cluster = new Cluster(1, 2, 3);
  cluster.writeMs = writeMs;
  await pass(10_000);
  await cluster.stop(1);
  await pass(80_000);
  expect(cluster.points.at(-1)).toBe(2);
  cluster.start(1);
  await pass(5 * MINUTE);
  expect([cluster.points.at(-1), cluster.warnings]).toEqual([2, []]);
});

test("a writer that is cut off gives up before another takes over", async () => {
  const cluster = new Cluster(1, 2);
  cluster.writeMs = 2 * MINUTE;
  await pass(10_000);
  cluster.cutOff.add(1);
  await pass(3 * MINUTE);
  expect([cluster.points, cluster.writingMax]).toEqual([[2], 1]);
});

test("a writer whose lock was taken over commits nothing", async () => {
  const cluster = new Cluster(1);
  cluster.writeMs = 2_000;
  await pass(2_000);
  const { version } = cluster.record as RestorePointsRecord;
  const takeover = { version, node: 2, lockPeriod: 30_000, now: Date.now() };
  cluster.record = applyRestorePointCommand(cluster.record, {
    type: "beginRestorePoint",
    ...takeover,
  });
  await pass(10_000);
  expect([cluster.attempts, cluster.points]).toEqual([[1], []]);
});

test("a restart keeps the schedule, and a clock that is set back does not stop it", async () => {
  const cluster = new Cluster(1);
  for (let restart = 0; restart < 10; restart++) {
    await pass(15_000);
    await cluster.stop(1);
    cluster.start(1);
  }
  expect(cluster.points).toHaveLength(3);
  vi.setSystemTime(Date.now() - 24 * HOUR);
  await pass(2 * MINUTE + 10_000);
  expect(cluster.points).toHaveLength(5);
});

test("a member that cannot write yields to one that can", async () => {
  const cluster = new Cluster(1, 2);
  cluster.failing.add(1);
  await pass(10_000);
  expect(cluster.attempts).toEqual([1, 2]);
  expect(cluster.findings().view).toMatchObject({
    state: "ok",
    failures: 0,
    lastFailure: { node: "node-1", code: "BACKUP_FAILED" },
  });
});

test("failures are logged once, retried less and less often, and become a problem", async () => {
  const cluster = new Cluster(1);
  await pass(10_000);
  cluster.failing.add(1);
  await pass(2 * MINUTE);
  expect(cluster.findings()).toMatchObject({
    view: { state: "failing" },
    problems: [],
    warnings: [expect.stringContaining("the bucket is full")],
  });
  await pass(HOUR);
  expect(cluster.attempts.length).toBeLessThan(70);
  expect(cluster.warnings).toEqual([expect.stringContaining("the bucket is full")]);
  expect(cluster.expiries).toBe(2);
  expect(cluster.findings().problems).toEqual(["the last restore point is 1 h 2 min old"]);
  cluster.failing.clear();
  await pass(MINUTE + 10_000);
  expect(cluster.findings()).toMatchObject({ view: { state: "ok" }, problems: [], warnings: [] });
});

test("a restore ends the current point, and the next waits for it", async () => {
  const cluster = new Cluster(1);
  cluster.writeMs = 5_000;
  await pass(2_000);
  cluster.isRestoring = true;
  cluster.members.get(1)?.directoryChanged();
  await pass(HOUR);
  expect([cluster.attempts, cluster.points, cluster.warnings]).toEqual([[1], [], []]);
  expect(cluster.findings().view?.state).toBe("restoring");
  cluster.isRestoring = false;
  await pass(10_000);
  expect(cluster.points).toEqual([1]);
});

test("a restore that this member learns of late still prevents the commit", async () => {
  const cluster = new Cluster(1);
  cluster.writeMs = 5_000;
  await pass(2_000);
  cluster.isRestoring = true;
  await pass(10_000);
  expect([cluster.attempts, cluster.points]).toEqual([[1], []]);
});

test("a restore of groups that begins and ends during a point prevents its commit", async () => {
  const cluster = new Cluster(1);
  await pass(10_000);
  cluster.writeMs = 5_000;
  await pass(53_000);
  for (const isHeld of [true, false]) {
    const command = { type: "holdRestorePoints", groups: [7], isHeld } as const;
    cluster.record = withHeldGroups(cluster.record as RestorePointsRecord, command);
  }
  await pass(10_000);
  expect([cluster.attempts, cluster.points, cluster.warnings]).toEqual([[1, 1], [1], []]);
});

test("an empty cluster adds no point to those of another until it has data", async () => {
  const cluster = new Cluster(1, 2);
  Object.assign(cluster, { hasData: false, hasPointsOfOthers: true });
  await pass(HOUR);
  expect([cluster.attempts, cluster.expiries]).toEqual([[], 0]);
  expect(cluster.findings()).toMatchObject({ view: { state: "waiting for data" }, problems: [] });
  cluster.hasData = true;
  await pass(5_000);
  expect(cluster.points).toEqual([1]);
});

test("a member that does not see the writer's directory says so once", async () => {
  const cluster = new Cluster(1, 2);
  cluster.blind.add(2);
  await pass(30 * MINUTE);
  const text = "does not find the restore points that node-1 writes to /points";
  expect(cluster.warnings).toEqual([expect.stringContaining(text)]);
  expect(cluster.findings().warnings).toEqual([expect.stringContaining(`node-2 ${text}`)]);
  cluster.blind.clear();
  await pass(11 * MINUTE);
  expect(cluster.findings().warnings).toEqual([]);
});

test("the status names missing, different and unknown options", async () => {
  const cluster = new Cluster(1, 2);
  const none = new Map();
  expect(cluster.findings({ reports: none }).view).toBeUndefined();
  await pass(10_000);
  expect(cluster.findings({ reports: none }).view?.state).toBe("off");
  expect(cluster.findings({ reports: none, isComplete: false }).view?.state).toBe("unknown");
  const reports = new Map([["node-1", cluster.report()]]);
  expect(cluster.findings({ reports }).warnings).toEqual([expect.stringContaining("only node-1")]);
  reports.set("node-2", { ...cluster.report(), keep: HOUR });
  expect(cluster.findings({ reports }).warnings).toEqual([
    expect.stringContaining("for 3 d on node-1; /points every 1 min for 1 h on node-2"),
  ]);
});

test("a keyspace that points leave out is logged once, and becomes a problem", async () => {
  const cluster = new Cluster(1);
  cluster.omitted = [{ name: "carts", reason: "lost", lastTime: new Date().toISOString() }];
  const text = expect.stringContaining("restore points leave out carts: lost");
  await pass(3 * MINUTE);
  expect(cluster.findings()).toMatchObject({ problems: [], warnings: [text] });
  await pass(5 * MINUTE);
  expect([cluster.findings().problems, cluster.warnings]).toEqual([[text], [text]]);
  cluster.omitted = [];
  await pass(2 * MINUTE);
  expect(cluster.findings()).toMatchObject({ problems: [], warnings: [] });
});

test("a lost history is a problem for an hour, and then a warning for the retention period", async () => {
  const cluster = new Cluster(1);
  cluster.incident = "the points are gone";
  await pass(10_000);
  cluster.incident = undefined;
  await pass(5 * MINUTE);
  const text = expect.stringContaining("the points are gone");
  expect([cluster.findings().problems, cluster.warnings]).toEqual([[text], [text]]);
  expect(cluster.findings({ now: Date.now() + HOUR }).warnings).toEqual([text]);
  expect(cluster.findings({ now: Date.now() + SETTINGS.keep }).warnings).toEqual([]);
  expect(cluster.record?.expiry).toMatchObject({ attempts: ["a"] });
});

test("a script writes an overdue point before it ends, and waits for no stalled one", async () => {
  const cluster = new Cluster();
  const runScript = async () => {
    cluster.start(1);
    const scheduler = cluster.members.get(1);
    const begunAt = Date.now();
    const ended = Promise.resolve(scheduler?.finish()).then(async () => {
      await scheduler?.close();
      return Date.now() - begunAt;
    });
    await pass(40_000);
    return ended;
  };
  for (let run = 0; run < 4; run++) await runScript();
  expect([cluster.points, cluster.warnings]).toEqual([[1, 1], []]);
  cluster.writeMs = HOUR;
  expect(await runScript()).toBeLessThan(11_000);
  expect(cluster.warnings).toEqual([expect.stringContaining("made no progress")]);
});
