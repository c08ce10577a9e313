/**
 * Clock faults, injected by a preloaded library: a system suspend, during which the monotonic clock
 * stops, and a wall clock that is ahead and then corrected.
 */
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { eventually } from "../node/support/waiting.ts";
import {
  clusterOf,
  leaderOf,
  makeLeader,
  ProcessNode,
  waitForReplication,
} from "./support/cluster.ts";
import { programPath, type Running, start } from "./support/programs.ts";

/** Queries queued while the process is suspended. */
const WAITING_QUERIES = 20;
/** Retries for many election timeouts. */
const PATIENT = { timeout: 500, retry: 40, retryInterval: 100 };
const HOUR_MS = 3_600_000;
const SYSTEMS = ["Linux", "macOS"] as const;

/** A node on a machine with clocks of its own. */
class Machine extends ProcessNode {
  /** The OS whose clocks to emulate at the next start. */
  system: (typeof SYSTEMS)[number] = "Linux";
  private readonly clocks = join(this.directory, "clocks");
  private readonly library = join(this.directory, "clocks.so");
  private readonly off = new BigInt64Array(2);
  private suspendedAt = 0n;

  protected override launch(options: string): Running {
    const system = `-DAS_ON_${this.system.toUpperCase()}`;
    execFileSync("cc", ["-shared", "-fPIC", system, "-o", this.library, programPath("clocks.c")]);
    writeFileSync(this.clocks, this.off);
    const environment = { LD_PRELOAD: this.library, CLOCKS: this.clocks };
    return start("cluster-node.mjs", [options], environment);
  }

  /** Sets the wall clock offset. */
  setAhead(milliseconds: number): void {
    this.off[1] = BigInt(milliseconds) * 1_000_000n;
    this.show();
  }

  /** Overwrites without truncating, because the process reads the file continuously. */
  private show(): void {
    if (this.isRunning) writeFileSync(this.clocks, this.off, { flag: "r+" });
  }

  suspend(): void {
    this.signal("SIGSTOP");
    this.suspendedAt = process.hrtime.bigint();
  }

  wake(): void {
    this.off[0] = (this.off[0] ?? 0n) + process.hrtime.bigint() - this.suspendedAt;
    this.show();
    this.signal("SIGCONT");
  }
}

async function machines(count: number): Promise<Machine[]> {
  const made = await clusterOf(count);
  const seeds = made.map(({ address }) => address);
  return made.map(({ address, zone }) => new Machine(address, zone, { seeds }));
}

// Needs the C toolchain that linked the addon.
describe.runIf(process.platform === "linux")("a node with clock faults", () => {
  it.each(SYSTEMS)(
    "serves no stale reads after a suspend on %s, and gets a lease again later",
    async (system) => {
      const nodes = await machines(3);
      for (const node of nodes) node.system = system;
      await Promise.all(nodes.map((node) => node.activate()));
      for (const node of nodes) await node.call("open", "counts", { maxShards: 1 });
      await waitForReplication(nodes, 3);
      const old = (await leaderOf(nodes, "counts_0")) as Machine;
      const others = nodes.filter((node) => node !== old) as [Machine, Machine];
      const add = () => others[0].call("kv.command", "counts", "key", { ballast: "" }, PATIENT);
      const query = (options: object) => old.call("kv.query", "counts", "key", "get", options);
      expect(await add()).toBe(1);
      expect(await query(PATIENT)).toBe(1);

      const id = await old.call<number>("nodeId");
      old.suspend();
      // Disconnect it, so that no messages are queued for it when it wakes.
      for (const other of others) await other.call("cutOff", [id]);
      expect(await add()).toBe(2);
      const answers = Array.from({ length: WAITING_QUERIES }, () =>
        query({ timeout: 200, retry: 0 }).catch(({ code }) => code),
      );
      old.wake();
      expect(new Set(await Promise.all(answers))).toEqual(new Set(["NO_LEADER"]));
      for (const other of others) await other.call("cutOff", []);
      expect(await query(PATIENT)).toBe(2);
      await makeLeader(old);
    },
  );

  it("keeps command time advancing after its wall clock is set back", async () => {
    const [node] = (await machines(1)) as [Machine];
    const now = () => node.call<number>("kv.command", "clock", "key", "now");
    const begin = async () => {
      await node.activate();
      await node.call("openClock", "clock");
    };
    /** The rate of command time, measured over half a second. */
    const speed = async () => {
      const [from, begun] = [await now(), performance.now()];
      return eventually("half a second", async () => {
        // A lower bound on the time between the commands, however late the responses are.
        const [passed, to] = [performance.now() - begun, await now()];
        return passed < 500 ? undefined : (to - from) / passed;
      });
    };
    node.setAhead(HOUR_MS);
    await begin();
    const ahead = await now();
    expect(ahead).toBeGreaterThan(Date.now() + HOUR_MS / 2);
    node.setAhead(0);
    expect(await now()).toBeGreaterThanOrEqual(ahead);
    expect(await speed()).toBeGreaterThan(0.5);
    await node.kill();
    await begin();
    expect(await now()).toBeGreaterThan(ahead);
    expect(await speed()).toBeGreaterThan(0.5);
  });
});
