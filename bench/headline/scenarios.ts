/** The headline scenarios, their contenders and their targets. */

export const PROCESSES = 3;
export const SHARDS = 6;

/** The contenders' labels, by their name on the command line. */
export const CONTENDERS = {
  members: "raft-kv members",
  clients: "raft-kv clients",
  redis: "Redis",
  etcd: "etcd",
} as const;

export type ContenderName = keyof typeof CONTENDERS;

export const CONTENDER_NAMES = Object.keys(CONTENDERS) as readonly ContenderName[];

/** Closed-loop calls to the store. */
export interface StoreLoad {
  readonly kind: "store";
  readonly readShare: number;
  /** The number of callers in each process. */
  readonly callers: readonly [number, number, number];
  /** Whether the processes without callers block their event loops for half of the time. */
  readonly blocksOthers?: boolean;
}

/** Open-loop requests to the HTTP service. */
export interface HttpLoad {
  readonly kind: "http";
}

/** A bound on one contender's result. It applies without network delay. */
export interface Target {
  readonly contender: ContenderName;
  /** The two ratios are relative to Redis, and `readP99` is in milliseconds. */
  readonly metric: "throughputRatio" | "latencyRatio" | "readP99";
  /** The minimum for throughput, and the maximum for latency. */
  readonly bound: number;
}

export interface Scenario {
  readonly name: string;
  readonly title: string;
  /** The report section. Only `main` is plotted. `further` is not repeated with delay. */
  readonly group: "main" | "further" | "http";
  readonly load: StoreLoad | HttpLoad;
  readonly contenders: readonly ContenderName[];
  readonly targets: readonly Target[];
}

function throughput(contender: ContenderName, bound: number): Target {
  return { contender, metric: "throughputRatio", bound };
}

function mix(name: string, readPercent: number, callers: number, ratio: number): Scenario {
  return {
    name,
    title: `${readPercent}% reads, ${callers} caller${callers === 1 ? "" : "s"} per process`,
    group: "main",
    load: { kind: "store", readShare: readPercent / 100, callers: [callers, callers, callers] },
    contenders: CONTENDER_NAMES,
    targets: [throughput("members", ratio)],
  };
}

function busyClient(what: "reads" | "writes"): Scenario {
  return {
    name: `client-${what}`,
    title: `One client, 64 callers, ${what}`,
    group: "further",
    load: { kind: "store", readShare: what === "reads" ? 1 : 0, callers: [64, 0, 0] },
    contenders: ["clients", "redis"],
    targets: [throughput("clients", 1)],
  };
}

/** All scenarios, in the order in which they run. */
export const SCENARIOS: readonly Scenario[] = [
  mix("read100", 100, 1, 50),
  mix("read95", 95, 1, 2),
  mix("read95x32", 95, 32, 3),
  mix("read50x32", 50, 32, 1.5),
  {
    name: "blocked",
    title: "95% reads, 1 caller, two processes blocked half the time",
    group: "main",
    load: { kind: "store", readShare: 0.95, callers: [1, 0, 0], blocksOthers: true },
    contenders: CONTENDER_NAMES,
    targets: [throughput("members", 0.9), { contender: "members", metric: "readP99", bound: 1 }],
  },
  {
    name: "forwarded",
    title: "Forwarded reads, 1 caller",
    group: "further",
    load: { kind: "store", readShare: 1, callers: [1, 0, 0] },
    contenders: ["clients", "redis"],
    targets: [{ contender: "clients", metric: "latencyRatio", bound: 1.5 }],
  },
  {
    name: "write",
    title: "Writes, 1 caller per process",
    group: "further",
    load: { kind: "store", readShare: 0, callers: [1, 1, 1] },
    contenders: CONTENDER_NAMES,
    targets: [{ contender: "members", metric: "latencyRatio", bound: 1.2 }],
  },
  busyClient("reads"),
  busyClient("writes"),
  {
    name: "http",
    title: "HTTP service with sessions and a rate limit",
    group: "http",
    load: { kind: "http" },
    contenders: ["members", "clients", "redis"],
    targets: [],
  },
];
