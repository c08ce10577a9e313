/**
 * A node whose clients set, read and count, and record their calls and the
 * results in a file that outlives the process. Otherwise like `cluster-node.mjs`.
 *
 * A line of the file is `["call", id, time, key, action]`, `["ok", id, time, result]`,
 * `["failed", id, time, code]` (not applied) or `["unknown", id, time, code]`; "stale" instead of
 * "call" is a query that may be behind. Times are nanoseconds of the machine's monotonic clock.
 */
import { openSync, writeSync } from "node:fs";
import { registerHooks } from "node:module";
import { argument, hold } from "../../integration/process/programs/modules.mjs";
import { groupsOf, loggerOf, serve } from "../../integration/process/programs/serving.mjs";
import { IndexWork } from "./index-work.mjs";
import { trackProgress, untilProgress } from "./progress.mjs";
import { QueueWork } from "./queue-work.mjs";
import { untilServed } from "./service.mjs";
import { TRANSACTION_COMMANDS, TransactionWork } from "./transaction-work.mjs";

const { isClient, ...options } = JSON.parse(argument(0));
const { history, build, clockShift } = JSON.parse(argument(1));
if (build !== undefined) {
  const files = {
    "raft-kv": `${build}/dist/index.mjs`,
    "raft-kv/parts": `${build}/dist/parts.mjs`,
  };
  registerHooks({ resolve: (name, context, next) => next(files[name] ?? name, context) });
}
const { connect, createNode, openStore } = await import("raft-kv");
const node = isClient
  ? await connect({ seeds: options.seeds, localReads: true, logger: loggerOf() })
  : createNode({ ...options, logger: loggerOf() });
const file = openSync(history, "a");
let nextId = 0;
/** The keyspace that is a plain store instead of running `module`, if any. */
let storeName;

/** The share of reads that are listings, and of writes that a listing overlaps. */
const LISTED = 0.2;
const SHARING_LEVEL = 5;
/** About as long as a slow commit. */
const COMMIT_MS = 8;

/** A register or a counter; "ballast" makes the log grow and is not kept. */
const module = {
  command: (previous, _size, _key, command, context) => {
    const { name, value, expected, ttl } = command;
    if (name in TRANSACTION_COMMANDS) return TRANSACTION_COMMANDS[name](previous, command);
    if (name === "set") context.endsAt = ttl === undefined ? undefined : context.now + ttl;
    if (name === "add") return [(previous ?? 0) + 1, 1, (previous ?? 0) + 1, 8];
    if (name === "set") return ["ok", 1, value ?? undefined, 8];
    const found = previous ?? null;
    return [found, 1, found === expected ? value : previous, 8];
  },
  query: (value) => [value, 1],
  // With local reads, the leader's engine answers this query, as it does the store's `get`.
  valueQuery: "value",
};

/** The command that performs an action in a keyspace. */
function commandOf(keyspace, action) {
  if (keyspace !== storeName) return action;
  const { name, value, expected, ttl } = action;
  if (name === "compareAndSet")
    return { type: "compareAndSet", expected: expected ?? undefined, value };
  if (name === "add") return { type: "increment", amount: 1 };
  return value === null ? { type: "delete" } : { type: "set", value, ttl };
}

/** Monotonic nanoseconds, corrected for the offset of the process's time namespace. */
function now() {
  const [seconds, nanoseconds] = process.hrtime();
  return (seconds - clockShift) * 1e9 + nanoseconds;
}

function write(...record) {
  writeSync(file, `${JSON.stringify(record)}\n`);
}

/** The result of a failed call. */
class Failure {
  constructor(text) {
    this.text = text;
  }
}

function query(keyspace, key, callOptions) {
  return node.kv.query(keyspace, key, "get", callOptions);
}

/** Reads a key through a listing, which the checker takes for a query. */
async function list(keyspace, key, callOptions) {
  const bounds = { start: key, end: `${key}\0`, query: "get" };
  return (await node.kv.list(keyspace, { ...bounds, ...callOptions })).entries[0]?.value;
}

/** Makes one call and records it in the history. */
async function perform(keyspace, key, action, callOptions, read = query) {
  const id = nextId++;
  const isQuery = action.name === "get";
  const kind = callOptions.consistency === "stale" ? "stale" : "call";
  const { ballast, ...written } = action;
  write(kind, id, now(), `${keyspace}/${key}`, written);
  // To the checker, an expiry is a deletion that may happen at any later time, but only once.
  if (action.ttl !== undefined)
    write("call", nextId++, now(), `${keyspace}/${key}`, { name: "set", value: null });
  try {
    const result = isQuery
      ? ((await read(keyspace, key, callOptions)) ?? initial(key))
      : await node.kv.command(keyspace, key, commandOf(keyspace, action), callOptions);
    if (keyspace === storeName && action.name === "compareAndSet") {
      // The checker needs the value that was found, which the store reveals only by a match.
      if (result) write("ok", id, now(), action.expected);
      else write("failed", id, now(), "NO_MATCH");
      return result ? action.value : null;
    }
    write("ok", id, now(), result);
    return result;
  } catch (error) {
    const isUnknown = error.outcome === "unknown" || error.code === undefined;
    write(isUnknown ? "unknown" : "failed", id, now(), error.code ?? String(error));
    return new Failure(`${keyspace}/${key}: ${error.code}: ${error.message}`);
  }
}

function initial(key) {
  return key.startsWith("counter") ? 0 : null;
}

/**
 * Reads one key often enough for a read lease. Of a run of equal results it records the first and
 * the last, which are the ones that can be too early or too late.
 */
class Reader {
  constructor(keyspace, key, callOptions) {
    this.name = `${keyspace}/${key}`;
    // A shorter timeout would keep forwarded reads away from the leader's engine.
    const options = { ...callOptions, timeout: 500 };
    const query = keyspace === storeName ? "get" : module.valueQuery;
    this.query = async () => (await node.kv.query(keyspace, key, query, options)) ?? initial(key);
    this.reading = undefined;
    this.last = undefined;
  }

  read() {
    if (this.reading !== undefined) return;
    const call = now();
    this.reading = this.query()
      .then((result) => this.saw({ call, end: now(), result }))
      .catch((error) => {
        // No fault causes this. It ends the process, which fails the run.
        if (error.code === "QUERY_FAILED") throw error;
      })
      .finally(() => {
        this.reading = undefined;
      });
  }

  saw(read) {
    if (read.result !== this.last?.result) {
      this.record(this.last);
      this.record(read);
    }
    this.last = read;
  }

  record(read) {
    if (read === undefined || read.isRecorded) return;
    read.isRecorded = true;
    const id = nextId++;
    write("call", id, read.call, this.name, { name: "get" });
    write("ok", id, read.end, read.result);
  }

  async stop() {
    await this.reading;
    this.record(this.last);
  }
}

function keysOf({ registers, counters }) {
  return [
    ...Array.from({ length: registers }, (_, at) => `register-${at}`),
    ...Array.from({ length: counters }, (_, at) => `counter-${at}`),
  ];
}

/** Clients that each make one call after another, and with `readEvery` a reader of each key. */
class Work {
  constructor(settings) {
    this.running = true;
    this.settings = settings;
    this.clients = Array.from({ length: settings.clients }, () => this.client());
    if (settings.readEvery !== undefined) this.clients.push(this.readOften());
  }

  async readOften() {
    const { keyspaces, readEvery, callOptions } = this.settings;
    const readers = keyspaces.flatMap((keyspace) =>
      keysOf(this.settings).map((key) => new Reader(keyspace, key, callOptions)),
    );
    while (this.running) {
      // Meanwhile the engine commits, and other nodes see what this event loop has not.
      hold(Math.random() * readEvery);
      for (const reader of readers) reader.read();
      await new Promise((resolve) => setTimeout(resolve, Math.random() * readEvery));
    }
    await Promise.all(readers.map((reader) => reader.stop()));
  }

  async client() {
    const { registers, counters, keyspaces, pause, callOptions } = this.settings;
    /** The last value that this client saw in each register. */
    const seen = new Map();
    const progress = trackProgress("a caller of single keys");
    while (this.running) {
      const keyspace = keyspaces[Math.floor(Math.random() * keyspaces.length)];
      const at = Math.floor(Math.random() * (registers + counters));
      const isCounter = at >= registers;
      const key = isCounter ? `counter-${at - registers}` : `register-${at}`;
      const action = isCounter ? this.count() : this.change(seen.get(key) ?? null);
      if (key === "register-0" && action.name === "set" && this.settings.ttl !== undefined)
        action.ttl = Math.ceil(Math.random() * this.settings.ttl);
      const isStale = action.name === "get" && Math.random() < 0.3;
      const consistency = isStale ? { consistency: "stale" } : {};
      const read = isStale || Math.random() >= LISTED ? query : list;
      const calling = perform(keyspace, key, action, { ...callOptions, ...consistency }, read);
      if (action.name !== "get" && Math.random() < LISTED)
        await this.readDuringWrite(keyspace, key);
      const result = await calling;
      if (action.name !== "get" && !(result instanceof Failure)) progress.completed();
      if (!isCounter && action.name !== "set" && !(result instanceof Failure))
        seen.set(key, result);
      await new Promise((resolve) => setTimeout(resolve, Math.random() * pause));
    }
    progress.end();
  }

  /** A listing reads the engine, which applies the write while this event loop is blocked. */
  async readDuringWrite(keyspace, key) {
    const get = (read) => perform(keyspace, key, { name: "get" }, this.settings.callOptions, read);
    await new Promise(setImmediate);
    await get(query);
    hold(Math.random() * COMMIT_MS);
    await get(list);
    await get(query);
  }

  count() {
    return Math.random() < 0.5 ? { name: "add", ballast: this.ballast() } : { name: "get" };
  }

  change(found) {
    const chance = Math.random();
    const value = `${process.pid}-${nextId}`;
    if (chance < 0.4) return { name: "get" };
    if (chance < 0.65) return { name: "set", value, ballast: this.ballast() };
    if (chance < 0.7) return { name: "set", value: null };
    return { name: "compareAndSet", expected: found, value };
  }

  ballast() {
    return "x".repeat(Math.random() * this.settings.ballast);
  }

  async stop() {
    this.running = false;
    await Promise.all(this.clients);
  }
}

/** One attempt with a short timeout. */
const ONCE = { timeout: 300, retry: 0, retryInterval: 0 };
const ONCE_BY_GROUP = { ...ONCE, shardLockRetry: 0, shardLockRetryInterval: 0 };

/** Commands that change nothing, for groups without keys. */
const IDLE_COMMANDS = {
  "RaftFleet.Fleet": () => ({ type: "confirmTargets", targets: [] }),
  "RaftKV.Keyspaces": () => ({ type: "report", now: Date.now(), shards: [] }),
};

/** Probe commands that cover every group. */
function commandsOfAll({ counters, keyspaces }) {
  const core = node.fleet.lifecycle.core();
  const ofKeys = keyspaces.flatMap((keyspace) =>
    Array.from({ length: counters }, (_, at) => {
      const key = `counter-${at}`;
      const add = () => perform(keyspace, key, { name: "add" }, ONCE);
      return [`${keyspace}/${key}`, async () => !((await add()) instanceof Failure)];
    }),
  );
  const others = Object.entries(IDLE_COMMANDS).map(([name, command]) => {
    const call = async () => core.command(core.group(name).id, command(), ONCE_BY_GROUP);
    return [
      name,
      () =>
        call().then(
          () => true,
          () => false,
        ),
    ];
  });
  return [...ofKeys, ...others];
}

function gateway() {
  return node.kv.endpoint.gateway();
}

/** In a process of a shared node, `undefined` unless it is the member. */
function memberCore() {
  return options.shared ? gateway().core.localMember : node.fleet.lifecycle.core();
}

/** The directory's shards with their Raft groups, or `null` while the feature level forbids sharing. */
function placedShards() {
  const { features, fleet, keyspaces } = memberCore();
  if (!features.isEnabled(SHARING_LEVEL)) return null;
  const shards = [...keyspaces.directory.keyspaces.values()].flatMap((it) => it.shards);
  return shards.map(({ name, group: id }) => {
    const raftGroup = fleet.groups.byId(id)?.sharedGroup ?? id;
    return { name, id, raftGroup, together: fleet.groups.byId(raftGroup)?.shards?.length ?? 1 };
  });
}

/** Starts a move as the planner does. */
async function move(shard, group, sharing) {
  const core = memberCore();
  const lease = { node: core.nodeId, now: Date.now(), lockPeriod: 0 };
  const command = { type: "move", shard, group, sharing, ...lease };
  await core.command(core.group("RaftKV.Keyspaces").id, command, ONCE_BY_GROUP);
}

let work;
let transactions;
let client;
let jobs;
let indexed;
let shop;
let auditorClient;

function stopWork() {
  return Promise.all([work, transactions, jobs, indexed, shop].map((it) => it?.stop()));
}

serve(node, {
  activate: async (zone) => {
    if (isClient) return "client";
    await node.fleet.activate(zone);
    node.kv.events.on("replicaDivergence", (fault) => {
      console.log(`divergence ${JSON.stringify(fault)}`);
    });
    node.kv.events.on("nodePurged", () => console.log("purged"));
    await node.kv.init();
    return node.fleet.nodeName();
  },
  open: async (keyspaces, localReads) => {
    const own = localReads ? { localReads } : {};
    for (const [name, policy] of keyspaces) {
      if (name === storeName) await openStore({ kv: node.kv, name, policy, ordered: true });
      else await node.kv.openKeyspace(name, module, null, policy, { ...own, ordered: true });
    }
  },
  useStore: (name) => {
    storeName = name;
  },
  work: (settings) => {
    work = new Work(settings);
  },
  /** With `isClient`, the transactions come from a client in this process instead of its node. */
  transact: async (file, isClient) => {
    transactions ??= new TransactionWork(file, now);
    if (isClient) client ??= await connect({ seeds: options.seeds, logger: loggerOf() });
    transactions.start((client ?? node).kv, isClient ? "client" : "member");
  },
  transfer: (file) => {
    transactions ??= new TransactionWork(file, now);
    transactions.startTransfers(node.kv);
  },
  status: () => node.fleet.admin.status(),
  finishTransactions: (epochs) => transactions.finish(node.kv, epochs),
  useQueue: async (file) => {
    const { openQueue } = await import("raft-kv/parts");
    const { kv } = node;
    jobs = new QueueWork(file, kv, await openQueue("jobs", { kv, lease: 2_000 }), "still");
    jobs.start();
  },
  drainQueue: (limit) => jobs.drain(limit),
  /** With `isClient`, the writes come from a client that declares no index. */
  useIndexes: async (isClient) => {
    if (isClient) client ??= await connect({ seeds: options.seeds, logger: loggerOf() });
    indexed ??= await IndexWork.open(await import("raft-kv"), (client ?? node).kv, isClient);
    indexed.start();
  },
  stopIndexWork: () => indexed.stop(),
  compareIndexes: (limit) => indexed.compare(limit),
  reshardIndexes: () => indexed.reshard(),
  useShop: async (settings) => {
    const { Workload } = await import("../shop/workload.ts");
    if (settings.role === "client")
      client ??= await connect({ seeds: options.seeds, localReads: true, logger: loggerOf() });
    const clientSecret = process.env.RAFT_KV_ROLE_AUDITOR_SECRET;
    const auditor = async () => {
      auditorClient ??= await connect({ seeds: options.seeds, clientSecret, logger: loggerOf() });
      auditorClient.unref();
      return auditorClient.kv;
    };
    const ports = { node: client ?? node, now, ...(clientSecret && { auditor }) };
    shop ??= await Workload.open(settings, ports);
    shop = await shop.with(settings);
    shop.start();
  },
  adminAddress: () => node.fleet.adminAddress,
  restore: (location, options) => node.fleet.admin.restore(location, options),
  /** Resolves once a restore has written to this keyspace. The restore continues. */
  restoreUntil: (keyspace, location, options) =>
    new Promise((resolve, reject) => {
      const onProgress = (it) => it.step === "place" && it.keyspace === keyspace && resolve();
      node.fleet.admin.restore(location, { ...options, onProgress }).then(resolve, reject);
    }),
  restoreWithEachFlag: async (location) => {
    const { restoreWithEachFlag } = await import("../shop/backups/flags.ts");
    return restoreWithEachFlag(node, location);
  },
  stopShopActions: () => shop.actions.stop(),
  checkShop: (isSettled) => shop.check(isSettled),
  unexercisedInShop: () => shop.unexercised(),
  stopWork,
  untilProgress: async (limit) =>
    (await Promise.all([untilProgress(limit), shop?.untilProgress()]))[0],
  /** Reads every key and returns the failures. */
  sweep: ({ registers, counters, keyspaces }, callOptions) => {
    const keys = keysOf({ registers, counters });
    const all = keyspaces.flatMap((keyspace) =>
      keys.map((key) => perform(keyspace, key, { name: "get" }, callOptions)),
    );
    return Promise.all(all).then((results) =>
      results.filter((one) => one instanceof Failure).map(({ text }) => text),
    );
  },
  untilServed: (keys, limit) => untilServed(commandsOfAll(keys), limit),
  groups: () => groupsOf(node, memberCore()),
  placedShards,
  move,
  transferLeader: async (group, to) => {
    await memberCore().engine.transferLeader(group, to);
  },
  close: async () => {
    await stopWork();
    await client?.close();
    await node.close();
  },
  versions: async () => (await node.fleet.admin.nodes()).map(({ version }) => version),
  finalizeUpgrade: () => node.fleet.admin.finalizeUpgrade(),
  memberId: () => memberCore().nodeId,
  /** Closes the connections that this process's calls use to those members, and refuses new ones. */
  cutOff: (members) => gateway().core.engine.cutOff(members, members),
  /** The reads of each keyspace under a client's lease, or `null` if this process is a member. */
  leasedReads: (names) => {
    if (!isClient && memberCore() !== undefined) return null;
    const { keyspaces } = gateway();
    return Object.fromEntries(
      names.map((name) => [name, keyspaces.get(name).followers.counts.local]),
    );
  },
  wallClock: () => Date.now(),
});
console.log(`started ${process.pid}`);
