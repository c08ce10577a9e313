/** The headline scenarios and their contenders. */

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
  /** Whether a model with two indexes holds the quotas, instead of a `ValuePerKey` module. */
  readonly isIndexed?: boolean;
  /** Whether the keys are the articles of the checkout. */
  readonly isShop?: boolean;
  /** Whether each key also has a session, a profile and an article's page. */
  readonly isSite?: boolean;
  /** The part that holds the keys, instead of a store. */
  readonly part?: PartName;
}

export type PartName =
  | "sessions"
  | "limits"
  | "locks"
  | "cache-miss"
  | "jobs"
  | "stream"
  | "unique-insert"
  | "index-page"
  | "document-read"
  | "document-change"
  | "set-many";

export const SMALL_DATA: DataSet = { keys: 10_000 };
const LARGE_DATA: DataSet = { keys: 1_000_000 };
const LARGE_PART_KEYS = 100_000;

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

/** The contenders that keep three copies of the data and run the parts. */
const REPLICATED: readonly ContenderName[] = ["members", "clients", "redis"];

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
}

/** Closed-loop operations on the data set's part. */
interface PartLoad {
  readonly kind: "part";
  /** The number of callers in each process. */
  readonly callers: number;
}

/** Whole requests. */
interface RequestLoad {
  readonly kind: "requests";
  /** The number of callers in each process. Without it, requests arrive at a fixed rate. */
  readonly callers?: number;
}

export interface Scenario {
  readonly name: string;
  readonly title: string;
  /** The report section. Only `main` and `open-loop` are repeated with delay. */
  readonly group: "main" | "open-loop" | "parts" | "further";
  readonly data: DataSet;
  readonly load: StoreLoad | CheckoutLoad | PartLoad | RequestLoad;
  readonly contenders: readonly ContenderName[];
}

function callersText(callers: number): string {
  return `${callers} caller${callers === 1 ? "" : "s"}`;
}

function requests(name: string, callers?: number): Scenario {
  return {
    name,
    title: `Whole request, ${callers === undefined ? "fixed arrival rate" : callersText(callers)}`,
    group: callers === undefined ? "open-loop" : "main",
    data: { ...SMALL_DATA, isShop: true, isSite: true },
    load: { kind: "requests", ...(callers !== undefined && { callers }) },
    contenders: [...REPLICATED, "local-clients"],
  };
}

function mix(name: string, readPercent: number, callers: number): Scenario {
  const readers = readPercent > 50 ? (["local-clients"] as const) : [];
  return {
    name,
    title: `${readPercent === 0 ? "Writes" : `${readPercent}% reads`}, ${callersText(callers)}`,
    group: "main",
    data: SMALL_DATA,
    load: { kind: "store", readShare: readPercent / 100, callers: [callers, callers, callers] },
    contenders: [...REPLICATED, ...readers, "etcd"],
  };
}

/** A mix with 32 callers on other data. */
function onData(name: string, readPercent: number, what: string, data: DataSet): Scenario {
  const { title, load } = mix(name, readPercent, 32);
  return { name, title: `${title}, ${what}`, group: "further", data, load, contenders: REPLICATED };
}

function ownCommand(name: string, title: string, layout: Partial<DataSet> = {}): Scenario {
  const data = { ...SMALL_DATA, hasQuotas: true, ...layout };
  return { ...mix(name, 0, 32), title, group: "further", data, contenders: ["members", "redis"] };
}

function checkouts(name: string, form: CheckoutLoad["form"], callers: number): Scenario {
  return {
    name,
    title: `Checkout with ${form === "atomic" ? "`atomic`" : "a callback"}, ${callersText(callers)}`,
    group: "further",
    data: { keys: 100_000, isShop: true },
    load: { kind: "checkout", form, callers },
    contenders: REPLICATED,
  };
}

/** A part on a small data set and on a large one. */
function part(
  name: PartName,
  title: string,
  { callers = 32, small = SMALL_DATA.keys, large = LARGE_PART_KEYS } = {},
): Scenario[] {
  return [small, large].map((keys) => ({
    name: keys === small ? name : `large-${name}`,
    title: `${title}, ${keys.toLocaleString("en-US")} key${keys === 1 ? "" : "s"}`,
    group: "parts",
    data: { keys, part: name },
    load: { kind: "part", callers },
    contenders: REPLICATED,
  }));
}

const PART_SCENARIOS: readonly Scenario[] = [
  ...part("sessions", "Load a session, and update one in ten"),
  ...part("limits", "Consume a point of a rate limit"),
  ...part("locks", "Acquire and release a lock"),
  ...part("cache-miss", "Miss the cache and fill it"),
  ...part("jobs", "Add and process a job", { small: 1, large: 50_000 }),
  ...part("stream", "Append to a stream", { small: 1, large: 1000 }),
  ...part("unique-insert", "Insert with a unique index"),
  ...part("index-page", "A page of 50 from an index", { callers: 4 }),
  ...part("document-read", "A model's 1 KB document, 95% reads"),
  ...part("document-change", "Change a model's 1 KB document"),
  ...part("set-many", "`setMany` of 100 keys with two indexes", { callers: 4 }),
];

/** All scenarios, in the order in which they run. Data sets stay, so the large ones come last. */
export const SCENARIOS: readonly Scenario[] = [
  requests("request", 1),
  requests("requestx32", 32),
  requests("request-rate"),
  mix("read100", 100, 1),
  mix("read95", 95, 1),
  mix("read95x32", 95, 32),
  mix("read50x32", 50, 32),
  mix("writex32", 0, 32),
  mix("write", 0, 1),
  {
    name: "blocked",
    title: "95% reads, 1 caller, two processes blocked half the time",
    group: "further",
    data: SMALL_DATA,
    load: { kind: "store", readShare: 0.95, callers: [1, 0, 0], blocksOthers: true },
    contenders: REPLICATED,
  },
  {
    ...mix("shared", 95, 1),
    title: "95% reads, 1 caller, one copy of the data",
    group: "further",
    contenders: ["shared", "one-redis"],
  },
  ownCommand("command", "Own command"),
  ownCommand("indexed", "Own command that changes two indexes", { isIndexed: true }),
  ownCommand("commands8", "Own command, eight keyspaces", { stores: 8 }),
  onData("stores8", 0, "eight stores", { ...SMALL_DATA, stores: 8 }),
  checkouts("checkout", "atomic", 1),
  checkouts("checkoutx32", "atomic", 32),
  checkouts("callbackx32", "callback", 32),
  ...PART_SCENARIOS.filter(({ name }) => !name.startsWith("large-")),
  {
    ...onData("shards16", 0, "16 fixed shards", { ...SMALL_DATA, shards: 16 }),
    contenders: ["members", "redis"],
  },
  ...PART_SCENARIOS.filter(({ name }) => name.startsWith("large-")),
  onData("large-read95x32", 95, "a million keys", LARGE_DATA),
  onData("large-read50x32", 50, "a million keys", LARGE_DATA),
  onData("large-writex32", 0, "a million keys", LARGE_DATA),
];
