import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { inspect } from "node:util";
import { afterAll, describe, expect, test } from "vitest";
import {
  type CallOptions,
  type CommandOptions,
  resolveCallOptions,
  resolveCommandOptions,
} from "../../../../ts/config/options/call-options.ts";
import { defaultMemory } from "../../../../ts/config/options/memory.ts";
import {
  mergeNodeOptions,
  type NodeOptions,
  resolveNodeOptions,
} from "../../../../ts/config/options/node-options.ts";
import { checkWatchOptions } from "../../../../ts/config/options/watch-options.ts";

const directory = mkdtempSync(join(tmpdir(), "raft-kv-options-"));
afterAll(() => rmSync(directory, { recursive: true }));

const CERTIFICATE = "-----BEGIN CERTIFICATE-----\nMA==\n-----END CERTIFICATE-----\n";
const KEY = "-----BEGIN PRIVATE KEY-----\nMA==\n-----END PRIVATE KEY-----\n";
const keyFile = join(directory, "key.pem");
writeFileSync(keyFile, KEY);

function refused(message: RegExp) {
  return expect.objectContaining({
    name: "RaftKVError",
    code: "INVALID_OPTION",
    action: "fix",
    message: expect.stringMatching(message),
  });
}

describe("options of a node", () => {
  test("have defaults", () => {
    expect(resolveNodeOptions(undefined, {})).toEqual({
      dataDir: "./raft-kv-data",
      listen: undefined,
      advertise: undefined,
      seeds: [],
      tls: undefined,
      clusterName: "raft-kv",
      durability: "fsync",
      memory: defaultMemory(),
      heartbeatInterval: 250,
      electionTimeout: 1000,
      statsCollectionInterval: 1000,
      workflowExecutionInterval: 1000,
      workflowLockPeriod: 30_000,
      shardIneligiblePeriodAfterSplitOrMerge: 2000,
      balancingInterval: 1000,
      keyspaceReopenTimeout: 60_000,
      eraseWithin: 86_400_000,
      maxClientKeyspaces: 256,
      nodePurgeFailureTimeWindow: 600_000,
      nodeProbationPeriod: 600_000,
      replicaCheckInterval: 15_000,
      logger: undefined,
      logLevel: "info",
      traceArguments: false,
    });
  });

  const environment = {
    RAFT_KV_DATA_DIR: "/data",
    RAFT_KV_LISTEN: "0.0.0.0:4400",
    RAFT_KV_ADVERTISE: "me.example:4400",
    RAFT_KV_SEEDS: "a:1, b:2,,[::1]:3",
    RAFT_KV_CLUSTER: "blue",
    RAFT_KV_DURABILITY: "buffered",
    RAFT_KV_MEMORY: "1.5 GiB",
    RAFT_KV_LOG_LEVEL: "debug",
    RAFT_KV_TLS_CA: CERTIFICATE,
    RAFT_KV_TLS_CERT: CERTIFICATE,
    RAFT_KV_TLS_KEY: keyFile,
  };

  test("fall back to the environment", () => {
    const settings = resolveNodeOptions({ dataDir: undefined }, environment);
    expect(settings).toMatchObject({
      dataDir: "/data",
      listen: "0.0.0.0:4400",
      advertise: "me.example:4400",
      seeds: ["a:1", "b:2", "[::1]:3"],
      clusterName: "blue",
      durability: "buffered",
      memory: 1.5 * 2 ** 30,
      logLevel: "debug",
    });
    expect(settings.tls).toMatchObject({ ca: CERTIFICATE, cert: CERTIFICATE });
    expect(settings.tls?.key).toBe(KEY);
  });

  test("take precedence over the environment, even if that is invalid", () => {
    const given: NodeOptions = {
      dataDir: ":memory:",
      listen: "127.0.0.1:0",
      seeds: [],
      clusterName: "green",
      durability: "fsync",
      electionTimeout: 300,
    };
    const wrong = {
      ...environment,
      RAFT_KV_LISTEN: "x",
      RAFT_KV_SEEDS: "y",
      RAFT_KV_DATA_DIR: "\0",
    };
    expect(resolveNodeOptions(given, wrong)).toMatchObject(given);
  });

  test("an empty variable counts as unset", () => {
    const empty = Object.fromEntries(Object.keys(environment).map((name) => [name, ""]));
    expect(resolveNodeOptions({}, empty)).toEqual(resolveNodeOptions({}, {}));
  });

  test("a private key is not printed with the settings", () => {
    const { tls } = resolveNodeOptions({}, environment);
    expect(inspect(tls)).not.toContain("PRIVATE KEY");
    expect(JSON.stringify(tls)).not.toContain("PRIVATE KEY");
  });

  test("a secret comes from the options or the environment, and is never printed", () => {
    const secret = "q3JtVxk0p7SWcE1uY9aZbR5nHf2LmD8o";
    const wrong = { RAFT_KV_SECRET: "short" };
    for (const settings of [
      resolveNodeOptions({ secret }, wrong),
      resolveNodeOptions({}, { RAFT_KV_SECRET: secret }),
    ]) {
      expect(settings.secret?.count).toBe(1);
      expect(inspect(settings) + JSON.stringify(settings)).not.toContain(secret);
    }
    expect(resolveNodeOptions({}, {}).secret).toBeUndefined();
  });

  test("a logger is passed through", () => {
    expect(resolveNodeOptions({ logger: console }, {}).logger).toBe(console);
    expect(resolveNodeOptions({ logger: null }, {}).logger).toBe(null);
  });

  const tls = { ca: CERTIFICATE, cert: CERTIFICATE, key: KEY };
  test.each<[unknown, RegExp]>([
    [null, /not null/],
    [3, /not 3/],
    ["x", /not "x"/],
    [[], /not an array/],
    [{ datadir: "x" }, /"datadir".*"dataDir"/],
    [{ electionTimeOut: 1 }, /"electionTimeOut".*"electionTimeout"/],
    [{ somethingElseEntirely: 1 }, /node options are: dataDir/],
    [{ dataDir: "" }, /dataDir is "".*":memory:"/],
    [{ dataDir: "s3://bucket/data" }, /dataDir has to be a local path/],
    [{ dataDir: 3 }, /dataDir is 3/],
    [{ dataDir: null }, /dataDir is null/],
    [{ dataDir: "a\0b" }, /dataDir/],
    [{ listen: "localhost" }, /listen is "localhost".*host:port/],
    [{ listen: "localhost:x" }, /listen/],
    [{ listen: ":80" }, /listen/],
    [{ listen: "a:65536" }, /65536.*0 to 65535/],
    [{ listen: "::1:80" }, /listen/],
    [{ listen: "a b:80" }, /listen/],
    [{ listen: 80 }, /listen is 80/],
    [{ listen: "a:1", advertise: "b:0" }, /advertise is "b:0".*1 to 65535/],
    [{ advertise: "b:1" }, /advertise.*together with listen/],
    [{ seeds: ["b:1"] }, /seeds.*together with listen/],
    [{ listen: "a:1", seeds: "b:1" }, /seeds is "b:1".*array/],
    [{ listen: "a:1", seeds: ["b:1", "c"] }, /seeds\[1\] is "c"/],
    [{ listen: "a:1", seeds: [null] }, /seeds\[0\] is null/],
    [{ clusterName: "" }, /clusterName/],
    [{ clusterName: "x".repeat(129) }, /clusterName/],
    [{ durability: "none" }, /durability is "none".*"fsync" or "buffered"/],
    [{ durability: true }, /durability is true/],
    [{ memory: "much" }, /memory is "much".*"512 MiB"/],
    [{ memory: 1024 }, /memory is 1024.*the minimum is 16 MiB/],
    [{ memory: "16 MB" }, /memory/],
    [{ memory: Number.NaN }, /memory is NaN/],
    [{ heartbeatInterval: 0 }, /heartbeatInterval is 0.*milliseconds/],
    [{ heartbeatInterval: 1.5 }, /heartbeatInterval/],
    [{ heartbeatInterval: Number.NaN }, /heartbeatInterval is NaN/],
    [{ electionTimeout: "1s" }, /electionTimeout is "1s"/],
    [{ electionTimeout: 2 ** 31 }, /electionTimeout/],
    [{ heartbeatInterval: 500, electionTimeout: 500 }, /electionTimeout.*above heartbeatInterval/],
    [{ electionTimeout: 251 }, /electionTimeout is 251.*2 or more above heartbeatInterval/],
    [{ admin: { host: "127.0.0.1:4480" } }, /admin.host is "127.0.0.1:4480".*admin.port/],
    [{ workflowLockPeriod: -1 }, /workflowLockPeriod/],
    [{ secret: "x" }, /secret is too short.*openssl/],
    [{ secret: "sixteen-or-more-characters", tls }, /secret.*and tls.*set only one of them/],
    [{ tls: "x" }, /tls/],
    [{ tls: { ca: CERTIFICATE } }, /tls.cert is undefined/],
    [{ tls: { ...tls, cart: "x" } }, /"cart"/],
    [{ tls: { ...tls, ca: KEY } }, /tls.ca.*CERTIFICATE/],
    [{ tls: { ...tls, key: "/no/such/file" } }, /tls.key.*ENOENT/],
    [{ logger: {} }, /logger.*debug, info, warn, error/],
    [{ traceArguments: "yes" }, /traceArguments is "yes".*true or false/],
    [{ logLevel: "loud" }, /logLevel.*"loud".*debug, info, warn, error/],
  ])("%o are rejected with the name, the value and the allowed values", (options, message) => {
    expect(() => resolveNodeOptions(options as NodeOptions, {})).toThrow(refused(message));
  });

  test.each<[Record<string, string>, RegExp]>([
    [{ RAFT_KV_LISTEN: "x" }, /RAFT_KV_LISTEN is "x"/],
    [{ RAFT_KV_LISTEN: "a:1", RAFT_KV_SEEDS: "a:1,b" }, /RAFT_KV_SEEDS is "b"/],
    [{ RAFT_KV_DURABILITY: "yes" }, /RAFT_KV_DURABILITY is "yes"/],
    [{ RAFT_KV_TLS_CA: CERTIFICATE }, /RAFT_KV_TLS_CERT is undefined/],
  ])("the environment %o is rejected with the variable's name", (given, message) => {
    expect(() => resolveNodeOptions({}, given)).toThrow(refused(message));
  });

  test("a private key given in the wrong place is not in the message", () => {
    expect.assertions(1);
    try {
      resolveNodeOptions({ tls: { ...tls, cert: KEY } }, {});
    } catch (error) {
      expect((error as Error).message).not.toContain("MA==");
    }
  });

  test("undefined does not override when options are merged", () => {
    const base: NodeOptions = { dataDir: "a", clusterName: "b" };
    expect(mergeNodeOptions(base, { dataDir: undefined, clusterName: "c" })).toEqual({
      dataDir: "a",
      clusterName: "c",
    });
    expect(mergeNodeOptions(undefined, undefined)).toEqual({});
    expect(() => mergeNodeOptions(base, "x" as NodeOptions)).toThrow(refused(/"x"/));
  });
});

test("prototype property names survive merging and are rejected", () => {
  for (const name of ["__proto__", "constructor", "toString"]) {
    const odd = JSON.parse(`{ "${name}": { "dataDir": "x" } }`) as NodeOptions;
    for (const [base, more] of [[odd, {}] as const, [{}, odd] as const]) {
      const merged = mergeNodeOptions(base, more);
      expect(() => resolveNodeOptions(merged, {})).toThrow(refused(new RegExp(`"${name}"`)));
    }
  }
});

describe("options of a call", () => {
  const defaults = {
    timeout: 500,
    retry: 3,
    retryInterval: 1000,
    shardLockRetry: 3,
    shardLockRetryInterval: 200,
    consistency: "linearizable",
  };

  test("have RaftKV's defaults", () => {
    expect(resolveCallOptions(undefined)).toEqual(defaults);
    expect(resolveCallOptions({ retry: undefined })).toEqual(defaults);
  });

  test("accept valid values", () => {
    const options: CallOptions = {
      timeout: 1.5,
      retry: 0,
      retryInterval: 0,
      shardLockRetry: 100,
      shardLockRetryInterval: 1,
      signal: new AbortController().signal,
      consistency: "stale",
    };
    expect(resolveCallOptions(options)).toEqual(options);
  });

  test.each<[unknown, RegExp]>([
    [null, /not null/],
    [500, /not 500/],
    [{ timeoutMs: 3 }, /"timeoutMs".*"timeout"/],
    [{ retries: 3 }, /"retries".*"retry"/],
    [{ timeout: 0 }, /timeout is 0/],
    [{ timeout: -1 }, /timeout is -1/],
    [{ timeout: Number.POSITIVE_INFINITY }, /timeout is Infinity/],
    [{ timeout: "1" }, /timeout is "1"/],
    [{ retry: 1.5 }, /retry is 1.5.*whole number/],
    [{ retry: -1 }, /retry is -1/],
    [{ retryInterval: Number.NaN }, /retryInterval is NaN/],
    [{ shardLockRetry: null }, /shardLockRetry is null/],
    [{ shardLockRetryInterval: {} }, /shardLockRetryInterval is a plain object/],
    [{ signal: {} }, /signal.*AbortSignal/],
    [{ consistency: "eventual" }, /consistency is "eventual".*"linearizable" or "stale"/],
  ])("%o are rejected with the name, the value and the allowed values", (options, message) => {
    expect(() => resolveCallOptions(options as CallOptions)).toThrow(refused(message));
  });

  test("an unknown command option is rejected with a list that includes id", () => {
    const options = { commandName: "order-1" } as CommandOptions;
    expect(() => resolveCommandOptions(options)).toThrow(
      refused(/"commandName".* are: id, timeout/),
    );
  });
});

describe("options of a watch", () => {
  const get = () => {
    throw new Error("no");
  };

  test.each(["keys", "present", "from", "signal"])(
    "are rejected if the %s getter throws",
    (name) => {
      const options = Object.defineProperty({}, name, { get, enumerable: true });
      expect(() => checkWatchOptions(options, "kv")).toThrow(refused(/cannot be read/));
    },
  );

  test("are rejected if keys has a throwing getter or a hole", () => {
    const keys = Object.defineProperty([1], 0, { get });
    expect(() => checkWatchOptions({ keys }, "kv")).toThrow(refused(/cannot be read/));
    expect(() => checkWatchOptions({ keys: Object.assign([], { 1: 1 }) }, "kv")).toThrow(
      expect.objectContaining({ code: "INVALID_KEY" }),
    );
  });
});
