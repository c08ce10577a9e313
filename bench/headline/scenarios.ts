/** The headline scenarios, their contenders and their targets. */

export const PROCESSES = 3;

/** The contents of a store. Each has its own keyspaces in raft-kv. */
export interface DataSet {
  readonly keys: number;
  /** A fixed number of shards. Without it, the store has default options. */
  readonly shards?: number;
  /** The number of keyspaces among which raft-kv divides the keys, if there are several. */
  readonly stores?: number;
  /** Whether the values are quotas, and each write is the application's own command. */
  readonly hasQuotas?: boolean;
  /** The model that holds the quotas, instead of a `ValuePerKey` module. */
  readonly model?: ModelKind;
  /** Whether the keys are the articles of the checkout. */
  readonly isShop?: boolean;
}

/** The keyspaces of `models.ts`. */
export type ModelKind =
  | "quota"
  | "unchecked"
  | "checked"
  | "unindexed"
  | "indexed"
  | "tagged"
  | "owned"
  | "key-pages"
  | "index-pages";

export const SMALL_DATA: DataSet = { keys: 10_000 };
const LARGE_DATA: DataSet = { keys: 3_000_000 };

/** The contenders' labels, by their name on the command line. */
export const CONTENDERS = {
  members: "raft-kv members",
  clients: "raft-kv clients",
  "local-clients": "raft-kv local clients",
  shared: "raft-kv shared",
  redis: "Redis",
  "one-redis": "One Redis",
  etcd: "etcd",
} as const;

export type ContenderName = keyof typeof CONTENDERS;

export const CONTENDER_NAMES = Object.keys(CONTENDERS) as readonly ContenderName[];

/** The contenders that keep three copies of the data, in the workloads that all of them run. */
const REPLICATED: readonly ContenderName[] = ["members", "clients", "redis", "etcd"];

/** Closed-loop calls to the store. */
export interface StoreLoad {
  readonly kind: "store";
  readonly readShare: number;
  /** The number of callers in each process. */
  readonly callers: readonly [number, number, number];
  /** Whether the processes without callers block their event loops for half of the time. */
  readonly blocksOthers?: boolean;
}

/** Closed-loop checkouts. */
export interface CheckoutLoad {
  readonly kind: "checkout";
  /** How raft-kv runs the transaction. Redis has one script for both. */
  readonly form: "atomic" | "callback";
  /** The number of callers in each process. */
  readonly callers: number;
  /** Whether each process also has a worker for the jobs. */
  readonly hasWorkers: boolean;
}

/** Open-loop writes to the store. */
interface ArrivalLoad {
  readonly kind: "arrivals";
  /** The total of all processes. */
  readonly perSecond: number;
}

/** Open-loop requests to the HTTP service. */
export interface HttpLoad {
  readonly kind: "http";
}

/** A bound on one contender's result. It applies without network delay. */
export interface Target {
  readonly contender: ContenderName;
  /** The two ratios are relative to the scenario's Redis, and `readP99` is in milliseconds. */
  readonly metric: "throughputRatio" | "latencyRatio" | "readP99";
  /** Makes a ratio relative to the scenario's baseline instead. */
  readonly isToBaseline?: boolean;
  /** The minimum for throughput, and the maximum for latency. */
  readonly bound: number;
}

export interface Scenario {
  readonly name: string;
  readonly title: string;
  /** The report section. Only `main` is in the headline plot. `further` is not repeated with delay. */
  readonly group: "main" | "further" | "open-loop";
  readonly data: DataSet;
  readonly load: StoreLoad | CheckoutLoad | ArrivalLoad | HttpLoad;
  readonly contenders: readonly ContenderName[];
  readonly targets: readonly Target[];
  /** Other data on which the members run the same load, in alternating rounds. */
  readonly baseline?: { readonly label: string; readonly data: DataSet };
}

/** What a scenario has rounds for. */
export type Entrant = ContenderName | "baseline";

function throughput(contender: ContenderName, bound: number): Target {
  return { contender, metric: "throughputRatio", bound };
}

function latency(contender: ContenderName, bound: number): Target {
  return { contender, metric: "latencyRatio", bound };
}

function mix(name: string, readPercent: number, callers: number, ...targets: Target[]): Scenario {
  const calls = readPercent === 0 ? "Writes" : `${readPercent}% reads`;
  return {
    name,
    title: `${calls}, ${callers} caller${callers === 1 ? "" : "s"} per process`,
    group: "main",
    data: SMALL_DATA,
    load: { kind: "store", readShare: readPercent / 100, callers: [callers, callers, callers] },
    contenders: REPLICATED,
    targets,
  };
}

/** Adds the clients that read locally. */
function withLocalClients(scenario: Scenario, ...targets: Target[]): Scenario {
  return {
    ...scenario,
    contenders: [...scenario.contenders, "local-clients"],
    targets: [...scenario.targets, ...targets],
  };
}

function busyClient(what: "reads" | "writes"): Scenario {
  return {
    name: `client-${what}`,
    title: `One client, 64 callers, ${what}`,
    group: "further",
    data: SMALL_DATA,
    load: { kind: "store", readShare: what === "reads" ? 1 : 0, callers: [64, 0, 0] },
    contenders: ["clients", "redis"],
    targets: [throughput("clients", 1)],
  };
}

function fixedRate(thousands: number): Scenario {
  return {
    name: `rate${thousands}k`,
    title: `Writes arriving at ${thousands},000 per second`,
    group: "open-loop",
    data: SMALL_DATA,
    load: { kind: "arrivals", perSecond: thousands * 1000 },
    contenders: ["members", "clients", "redis"],
    targets: [],
  };
}

function ownCommand(name: string, keys: number, ...targets: Target[]): Scenario {
  return {
    ...mix(name, 0, 32, ...targets),
    title: `Own command or Lua script, 32 callers per process, ${keys.toLocaleString("en-US")} keys`,
    group: "further",
    data: { keys, hasQuotas: true },
    contenders: ["members", "redis"],
  };
}

function modelData(model: ModelKind): DataSet {
  return { ...SMALL_DATA, hasQuotas: true, model };
}

const MODEL_SCENARIOS: readonly Scenario[] = [
  {
    ...ownCommand("model", SMALL_DATA.keys, { ...throughput("members", 0.95), isToBaseline: true }),
    title: "A model's command, 32 callers per process",
    data: modelData("quota"),
    baseline: { label: "`ValuePerKey`", data: { ...SMALL_DATA, hasQuotas: true } },
    contenders: ["members"],
  },
  {
    ...ownCommand("schema", SMALL_DATA.keys, { ...throughput("members", 0.8), isToBaseline: true }),
    title: "A command on ten fields with a Zod schema, 32 callers per process",
    data: modelData("checked"),
    baseline: { label: "without the schema", data: modelData("unchecked") },
    contenders: ["members"],
  },
  {
    ...ownCommand("indexed", SMALL_DATA.keys),
    title: "A command that changes two indexes or sorted sets, 32 callers per process",
    data: modelData("indexed"),
    baseline: { label: "unindexed", data: modelData("unindexed") },
    targets: [{ ...throughput("members", 0.6), isToBaseline: true }, throughput("members", 2)],
  },
  {
    ...ownCommand("tagged", SMALL_DATA.keys),
    title: "A command that replaces one of five indexed tags, 32 callers per process",
    data: modelData("tagged"),
    baseline: { label: "plain index", data: modelData("owned") },
    contenders: ["members"],
  },
  {
    ...mix("index-page", 100, 1, { ...latency("members", 1.5), isToBaseline: true }),
    title: "A page of 50 from an index, 1 caller per process",
    group: "further",
    data: modelData("index-pages"),
    baseline: { label: "by key", data: modelData("key-pages") },
    contenders: ["members"],
  },
];

/** A checkout without workers, which has the targets, and the same with them. */
function checkouts(
  name: string,
  form: CheckoutLoad["form"],
  callers: number,
  ...targets: Target[]
): Scenario[] {
  const how = form === "atomic" ? "`atomic`" : "a callback";
  const title = `Checkout with ${how}, ${callers} caller${callers === 1 ? "" : "s"} per process`;
  return [false, true].map((hasWorkers) => ({
    name: hasWorkers ? `${name}-workers` : name,
    title: hasWorkers ? `${title}, with workers` : title,
    group: "further",
    data: { keys: 100_000, isShop: true },
    load: { kind: "checkout", form, callers, hasWorkers },
    contenders: ["members", "clients", "redis"],
    targets: hasWorkers ? [] : targets,
  }));
}

function fixedShards(shards: number, ...targets: Target[]): Scenario {
  const writes = mix(`shards${shards}`, 0, 32, ...targets);
  return {
    ...writes,
    title: `${writes.title}, ${shards} fixed shard${shards === 1 ? "" : "s"}`,
    group: "further",
    data: { ...SMALL_DATA, shards },
    contenders: ["members", "redis"],
  };
}

function manyKeys(scenario: Scenario): Scenario {
  return {
    ...scenario,
    title: `${scenario.title}, 3 million keys`,
    group: "further",
    data: LARGE_DATA,
    contenders: ["members", "clients", "redis"],
  };
}

/** All scenarios, in the order in which they run. Data sets stay, so the largest comes last. */
export const SCENARIOS: readonly Scenario[] = [
  withLocalClients(
    mix("read100", 100, 1, throughput("members", 50)),
    throughput("local-clients", 30),
  ),
  withLocalClients(
    mix("read95", 95, 1, throughput("members", 2)),
    throughput("local-clients", 1.2),
  ),
  withLocalClients(
    mix("read95x32", 95, 32, throughput("members", 3)),
    throughput("local-clients", 2.5),
  ),
  withLocalClients(mix("read50x32", 50, 32, throughput("members", 2.2))),
  mix("writex32", 0, 32, throughput("members", 2), throughput("clients", 1.5)),
  mix("write", 0, 1, throughput("members", 1.4), throughput("clients", 1.1)),
  { ...mix("writex256", 0, 256), group: "further", contenders: ["members", "clients", "redis"] },
  {
    name: "blocked",
    title: "95% reads, 1 caller, two processes blocked half the time",
    group: "further",
    data: SMALL_DATA,
    load: { kind: "store", readShare: 0.95, callers: [1, 0, 0], blocksOthers: true },
    contenders: REPLICATED,
    targets: [throughput("members", 0.9), { contender: "members", metric: "readP99", bound: 1 }],
  },
  {
    name: "forwarded",
    title: "Forwarded reads, 1 caller",
    group: "further",
    data: SMALL_DATA,
    load: { kind: "store", readShare: 1, callers: [1, 0, 0] },
    contenders: ["clients", "redis"],
    targets: [latency("clients", 1.5)],
  },
  busyClient("reads"),
  busyClient("writes"),
  {
    ...mix("shared", 95, 1, throughput("shared", 2)),
    title: "One copy of the data, 95% reads, 1 caller per process",
    group: "further",
    contenders: ["shared", "one-redis"],
  },
  fixedRate(2),
  fixedRate(20),
  {
    name: "http",
    title: "HTTP service with sessions and a rate limit",
    group: "open-loop",
    data: SMALL_DATA,
    load: { kind: "http" },
    contenders: ["members", "clients", "redis"],
    targets: [latency("members", 1), latency("clients", 1.1)],
  },
  ownCommand("command", SMALL_DATA.keys, throughput("members", 2)),
  ...MODEL_SCENARIOS,
  {
    ...mix("stores8", 0, 32, throughput("members", 1.4), {
      ...throughput("members", 0.85),
      isToBaseline: true,
    }),
    title: "Writes, 32 callers per process, eight stores",
    group: "further",
    data: { ...SMALL_DATA, stores: 8 },
    baseline: { label: "one store", data: SMALL_DATA },
    contenders: ["members", "clients", "redis"],
  },
  {
    ...ownCommand("commands8", SMALL_DATA.keys, throughput("members", 1.3)),
    title: "Own command or Lua script, 32 callers per process, eight keyspaces",
    data: { ...SMALL_DATA, hasQuotas: true, stores: 8 },
  },
  ...checkouts("checkoutx32", "atomic", 32, throughput("members", 0.7)),
  ...checkouts("checkout", "atomic", 1, throughput("members", 1.1)),
  ...checkouts(
    "callbackx32",
    "callback",
    32,
    throughput("members", 0.5),
    throughput("clients", 0.35),
  ),
  ...[1, 3, 6].map((shards) => fixedShards(shards)),
  fixedShards(16, throughput("members", 0.5)),
  fixedShards(64),
  ownCommand("large-command", 1_000_000, throughput("members", 1.6)),
  manyKeys(mix("large-read95x32", 95, 32)),
  manyKeys(mix("large-read50x32", 50, 32)),
  manyKeys(mix("large-writex32", 0, 32, throughput("members", 1.4))),
];
