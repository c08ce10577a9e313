/** A node controlled through stdin (see `serving.mjs`), with a load generator. */
import { closeSync, existsSync, openSync } from "node:fs";
import { serialize } from "node:v8";
import { createNode } from "raft-kv";
import { argument, clockModule, counterModule, hold, slowModule } from "./modules.mjs";
import { overloadCalls } from "./overload.mjs";
import { groupsOf, loggerOf, serve } from "./serving.mjs";
import { walkCalls } from "./walks.mjs";

const options = JSON.parse(argument(0));
const node = createNode({ ...options, logger: loggerOf() });

/** Increments counters from many clients until stopped. */
class Load {
  constructor({ keyspace, clients, keys, callOptions, ballast = 0, pause = 0 }) {
    this.running = true;
    this.ballast = "x".repeat(ballast);
    this.pause = pause;
    this.attempted = new Array(keys).fill(0);
    this.acknowledged = new Array(keys).fill(0);
    this.unknown = new Array(keys).fill(0);
    this.highest = new Array(keys).fill(0);
    this.errors = {};
    this.faults = [];
    /** The longest time without an acknowledgement, in milliseconds, and the last one's time. */
    this.longestPause = 0;
    this.last = performance.now();
    this.lastOfKey = new Array(keys).fill(this.last);
    this.longestPauseOfKey = 0;
    this.clients = Array.from({ length: clients }, (_, at) =>
      this.client(keyspace, at, clients, keys, callOptions),
    );
  }

  async client(keyspace, first, step, keys, callOptions) {
    for (let at = first; this.running; at += step) {
      const key = at % keys;
      this.attempted[key]++;
      try {
        const count = await node.kv.command(
          keyspace,
          `key-${key}`,
          { ballast: this.ballast },
          callOptions,
        );
        this.acknowledged[key]++;
        this.highest[key] = Math.max(this.highest[key], count);
        const now = performance.now();
        this.longestPause = Math.max(this.longestPause, now - this.last);
        this.longestPauseOfKey = Math.max(this.longestPauseOfKey, now - this.lastOfKey[key]);
        this.last = now;
        this.lastOfKey[key] = now;
      } catch (error) {
        const name = `${error.code} ${error.outcome}`;
        this.errors[name] = (this.errors[name] ?? 0) + 1;
        if (error.outcome !== "not applied") this.unknown[key]++;
      }
      if (this.pause > 0) await new Promise((resolve) => setTimeout(resolve, this.pause));
    }
  }

  async stop() {
    this.running = false;
    await Promise.all(this.clients);
    return this.report();
  }

  report() {
    const { attempted, acknowledged, unknown, highest, errors } = this;
    const { longestPause, longestPauseOfKey } = this;
    return { attempted, acknowledged, unknown, highest, errors, longestPause, longestPauseOfKey };
  }

  /** Forgets the pauses so far. */
  resetPauses() {
    const now = performance.now();
    this.longestPause = 0;
    this.longestPauseOfKey = 0;
    this.last = now;
    this.lastOfKey.fill(now);
  }
}

let load;
const taken = [];
let taking;

/** Exhausts the file descriptors. */
function takeDescriptors() {
  try {
    for (;;) taken.push(openSync("/dev/null"));
  } catch {
    // Other code may close one later.
    taking = setTimeout(takeDescriptors, 5);
  }
  return taken.length;
}

/** The calls that this program adds. */
const own = {
  activate: async (zone) => {
    await node.fleet.activate(zone);
    await node.kv.init();
    return node.fleet.nodeName();
  },
  open: async (keyspace, policy, raftOptions) => {
    await node.kv.openKeyspace(keyspace, counterModule, null, policy, raftOptions);
  },
  openClock: async (keyspace) => {
    await node.kv.openKeyspace(keyspace, clockModule, null, { maxShards: 1 });
  },
  openSlow: async (keyspace) => {
    await node.kv.openKeyspace(keyspace, slowModule, null, { maxShards: 1 });
  },
  addCounter: (name, replicas) =>
    node.fleet.addConsensusGroup(name, replicas, { module: counterValue }),
  bindCounter: (name) => node.fleet.bindGroupModule(name, counterValue),
  load: (settings) => {
    load = new Load(settings);
  },
  progress: () => load.report(),
  resetPauses: () => load.resetPauses(),
  stopLoad: () => load.stop(),
  counts: (keyspace, keys) =>
    Promise.all(
      Array.from({ length: keys }, async (_, key) => {
        return (await node.kv.query(keyspace, `key-${key}`, "get")) ?? 0;
      }),
    ),
  close: () => node.close(),
  nodeId: () => node.fleet.lifecycle.core().nodeId,
  /** Takes over a group's leadership and returns whether it holds a read lease. */
  leadsWithLease: async (name) => {
    await node.fleet.admin.transferLeader(name, await node.fleet.nodeName());
    const core = node.fleet.lifecycle.core();
    return core.host.replica(core.group(name).id).canRead();
  },
  /** Disconnects from these nodes until the next call. */
  cutOff: (nodes) => node.fleet.lifecycle.core().engine.cutOff(nodes, nodes),
  /** Blocks the event loop for `time` milliseconds. */
  occupy: (time) => {
    const end = performance.now() + time;
    while (performance.now() < end);
  },
  /** Blocks the event loop until the file exists. */
  occupyUntil: (path) => {
    while (!existsSync(path)) hold(20);
  },
  takeDescriptors,
  giveDescriptorsBack: () => {
    clearTimeout(taking);
    for (const file of taken.splice(0)) closeSync(file);
  },
  groups: () => groupsOf(node),
  status: () => node.fleet.admin.status(),
  sysdump: () => node.fleet.admin.sysdump(),
  logged: () => node.fleet.lifecycle.core().nodeLog.recent.lines.map(({ message }) => message),
  ...overloadCalls(node),
  ...walkCalls(node),
  fleet: () => {
    const { fleet } = node.fleet.lifecycle.core();
    return serialize({ ...fleet, groups: fleet.groups.values() }).toString("base64");
  },
  admin: (name, ...args) => node.fleet.admin[name](...args),
  /** Memory statistics of the engine and the process. */
  memory: () => ({
    ...node.fleet.lifecycle.core().engine.statistics(),
    ...process.memoryUsage(),
  }),
};

const counterValue = {
  init: () => 0,
  command: (count, by) => [count + by, count + by],
  query: (count) => count,
};

serve(node, own);
console.log("started");
