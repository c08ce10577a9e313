/** When the feature level rises by itself. Level 4 is that of 0.5.0. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { upgradeText } from "../../../ts/admin/format.ts";
import { upgradeView } from "../../../ts/admin/operations/upgrade.ts";
import { LEVEL_RETRY_MS, LevelRaiser } from "../../../ts/cluster/membership/level-raiser.ts";
import type { FleetCommand } from "../../../ts/cluster/placement/commands.ts";
import {
  BASE_LEVEL_FLAGS,
  ROLLBACK_PERIOD_MS,
} from "../../../ts/cluster/placement/feature-level.ts";
import { Fleet } from "./placement/harness.ts";

const HOUR_MS = ROLLBACK_PERIOD_MS / 24;

beforeEach(() => void vi.useFakeTimers({ now: new Date("2030-01-01T00:00:00Z") }));
afterEach(() => void vi.useRealTimers());

/** A fleet whose nodes 1, 2, … have these levels, as one member's `LevelRaiser` sees it. */
class Cluster {
  private readonly machine = Fleet.of(1);
  private incarnation = 1;
  raiser = new LevelRaiser(this);
  readonly isOpen = true;
  isAvailable = true;
  requests = 0;

  constructor(...levels: number[]) {
    for (const [at, level] of levels.entries()) this.join(at + 1, level);
  }

  get fleet() {
    return this.machine.state;
  }

  get status(): string {
    return upgradeText(upgradeView(this.fleet));
  }

  async fleetRequest<C extends FleetCommand>(command: C) {
    this.requests++;
    if (!this.isAvailable) throw new Error("no leader");
    const reply = this.machine.send(command);
    queueMicrotask(() => this.raiser.update());
    return reply;
  }

  join(node: number, featureLevel: number) {
    const release = { ...BASE_LEVEL_FLAGS, featureLevel };
    return this.machine.join(node, ["m"], ++this.incarnation, "z", release);
  }

  /** Restarts a node with a level. The raiser loses its memory too. */
  async restart(node: number, featureLevel: number): Promise<void> {
    expect(this.join(node, featureLevel)).toEqual({ ok: true });
    this.raiser.close();
    this.raiser = new LevelRaiser(this);
    await this.raiser.start();
    this.raiser.update();
    await vi.advanceTimersByTimeAsync(0);
  }
}

test("the level rises a day after the last member's upgrade, whatever restarts meanwhile", async () => {
  const cluster = new Cluster(4, 4);
  await cluster.restart(1, 5);
  await vi.advanceTimersByTimeAsync(48 * HOUR_MS);
  expect(cluster.status).toBe("feature level 4, can roll back to 0.5.0; level 5 waits for n2");

  await cluster.restart(2, 5);
  await vi.advanceTimersByTimeAsync(12 * HOUR_MS);
  await cluster.restart(1, 5);
  await cluster.restart(3, 5);
  await vi.advanceTimersByTimeAsync(12 * HOUR_MS - 1);
  expect(cluster.status).toBe("feature level 4, can roll back to 0.5.0 until 2030-01-04T00:00:00Z");
  await vi.advanceTimersByTimeAsync(1);
  expect(cluster.status).toBe("feature level 5, no rollback is possible");
  expect(cluster.join(2, 4)).toMatchObject({ code: "CLUSTER_MISMATCH" });
  expect([cluster.requests, vi.getTimerCount(), cluster.fleet.upgradedAt]).toEqual([
    3,
    0,
    undefined,
  ]);
});

test("a rollback cancels the wait, and the next upgrade gets a whole day", async () => {
  const cluster = new Cluster(5, 4);
  await cluster.restart(2, 5);
  await vi.advanceTimersByTimeAsync(23 * HOUR_MS);
  await cluster.restart(2, 4);
  await vi.advanceTimersByTimeAsync(2 * HOUR_MS);
  await cluster.restart(2, 5);
  await vi.advanceTimersByTimeAsync(23 * HOUR_MS);
  expect(cluster.fleet.featureLevel).toBe(4);
  await vi.advanceTimersByTimeAsync(HOUR_MS);
  expect(cluster.fleet.featureLevel).toBe(5);
});

test("the previous release's level is enabled as soon as no member blocks it", async () => {
  const cluster = new Cluster(4, 3);
  await cluster.restart(1, 4);
  expect(cluster.status).toBe("feature level 0, no rollback is possible; level 4 waits for n2");
  cluster.join(2, 4);
  cluster.raiser.update();
  await vi.advanceTimersByTimeAsync(0);
  expect(cluster.status).toBe("feature level 4, can roll back to 0.5.0");
  expect(vi.getTimerCount()).toBe(0);
});

test("a new cluster starts at its founder's level", async () => {
  const cluster = new Cluster(5);
  await cluster.raiser.start(5);
  expect(cluster.status).toBe("feature level 5, no rollback is possible");
});

test("a failed rise is repeated at intervals", async () => {
  const cluster = new Cluster(5);
  await cluster.restart(1, 5);
  [cluster.isAvailable, cluster.requests] = [false, 0];
  await vi.advanceTimersByTimeAsync(ROLLBACK_PERIOD_MS + 2 * LEVEL_RETRY_MS);
  expect([cluster.requests, cluster.fleet.featureLevel]).toEqual([3, 4]);
  cluster.isAvailable = true;
  await vi.advanceTimersByTimeAsync(LEVEL_RETRY_MS);
  expect(cluster.fleet.featureLevel).toBe(5);
});

test("beside a member of 0.5.0, the fleet treats `noteUpgrade` as that member does", async () => {
  const cluster = new Cluster(5, 4);
  const before = cluster.fleet;
  const unknown = await cluster.fleetRequest({ type: "unknown" } as never);
  expect(await cluster.fleetRequest({ type: "noteUpgrade", now: 1 })).toEqual(unknown);
  expect(cluster.fleet).toBe(before);
});
