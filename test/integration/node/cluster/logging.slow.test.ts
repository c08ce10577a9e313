/**
 * Engine log messages reach the logger of their own node, also with several nodes in one process.
 */
import { expect, it, vi } from "vitest";
import type { NodeOptions, RaftKVNode } from "../../../../ts/index.ts";
import { freeAddresses, QUICK_CLUSTER } from "../support/cluster.ts";
import { mapModule } from "../support/modules.ts";
import { newNode, scratchDirectory } from "../support/nodes.ts";
import { waitForPlacement } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

const policy = { maxShards: 1, maxKeysPerShard: 1_000_000 };
const CHUNK = "x".repeat(1024 * 1024);

interface LogMessage {
  readonly level: string;
  readonly message: string;
}

class LoggingNode {
  readonly messages: LogMessage[] = [];
  readonly node: RaftKVNode;
  name = "";

  constructor(options: NodeOptions) {
    const take = (level: string) => (message: string) => this.messages.push({ level, message });
    const logger = {
      ...{ debug: take("debug"), info: take("info") },
      ...{ warn: take("warn"), error: take("error") },
    };
    this.node = newNode({ ...QUICK_CLUSTER, ...options, logger });
  }

  async open(zone: string): Promise<void> {
    await this.node.fleet.activate(zone);
    this.name = await this.node.fleet.nodeName();
    await this.node.kv.init();
    await this.node.kv.openKeyspace("kv", mapModule, null, policy);
  }

  /** Waits for a message of this level that matches the pattern. */
  async waitForLog(level: string, pattern: RegExp): Promise<string> {
    const found = () =>
      this.messages.find((line) => line.level === level && pattern.test(line.message))?.message;
    return eventually(`a log message of level ${level} like ${pattern}`, found);
  }
}

async function openLoggingNodes(): Promise<LoggingNode[]> {
  const seeds = await freeAddresses(3);
  const members = seeds.map((listen) => new LoggingNode({ listen, seeds }));
  await Promise.all(members.map((member, at) => member.open("abc"[at] as string)));
  return members;
}

it("each node's logger receives the messages of its own engine", async () => {
  const members = await openLoggingNodes();
  const [first] = members as [LoggingNode];
  // The leader is stable only after leadership has moved to the preferred node.
  await waitForPlacement(members.map(({ node }) => node));
  const leader = await eventually("three voters", async () => {
    const [shard] = await first.node.kv.shards("kv");
    if (shard?.members.length !== 3) return undefined;
    return members.find(({ name }) => name === shard.leader);
  });
  for (const member of members) {
    await member.waitForLog("info", /^journal: opened the log groups=0 /);
    const others = members.filter((other) => other !== member);
    for (const { name } of others) {
      await member.waitForLog("info", new RegExp(`^transport: connected to a node peer=${name} `));
    }
    if (member === leader) continue;
    await member.waitForLog("info", /^engine: following a leader group=kv_0 leader=/);
    expect(member.messages.map(({ message }) => message).join("\n")).not.toMatch(
      new RegExp(`peer=${member.name}`),
    );
  }
  const anybody = (pattern: RegExp) =>
    Promise.any(members.map((member) => member.waitForLog("info", pattern)));
  // A replica can be created before its node knows the group's name.
  await anybody(/^engine: created a replica at the leader's request group=(kv_0|group-\d+)$/);
  await anybody(/^engine: added a member group=RaftFleet\.Fleet member=node-/);
  await anybody(/^engine: changed the voters group=RaftFleet\.Fleet voters=node-\w+,node-/);
  for (let at = 0; at < 9; at++) await leader.node.kv.command("kv", `key ${at}`, { set: CHUNK });
  await leader.waitForLog("info", /^engine: wrote a snapshot group=kv_0 bytes=\d{7}/);
  const { name } = leader;
  await leader.node.close();
  const survivors = members.filter((member) => member !== leader);
  await leader.waitForLog(
    "info",
    /^engine: transferring leadership: the node is closing group=kv_0 to=node-/,
  );
  await leader.waitForLog("info", /^engine: stepped down: .* group=kv_0 /);
  await Promise.any(
    survivors.map((survivor) => survivor.waitForLog("info", /won the election, .* group=kv_0 /)),
  );
  for (const survivor of survivors) {
    await survivor.waitForLog(
      "info",
      new RegExp(`^transport: lost the connection to a node peer=${name} `),
    );
    await survivor.waitForLog("warn", new RegExp(`^${name} is unreachable$`));
  }
  const [last, other] = survivors as [LoggingNode, LoggingNode];
  await other.node.close();
  await last.waitForLog("warn", new RegExp(`waits for a majority .* unreachable: .*${other.name}`));
  for (const { messages: said } of members)
    expect(said.map(({ level }) => level)).not.toContain("debug");
});

it("a node logs the contents of its WAL at startup and respects logLevel", async () => {
  const dataDir = scratchDirectory();
  const open = async (options: NodeOptions) => {
    const member = new LoggingNode({ dataDir, ...options });
    await member.open("zone");
    await member.node.close();
    return member;
  };
  const first = await open({});
  await first.waitForLog("info", /^journal: opened the log groups=0 rounds=0 /);
  const second = await open({});
  await second.waitForLog("info", /^journal: opened the log groups=3 rounds=\d+ bytes=\d+ ms=\d+$/);
  const quiet = await open({ logLevel: "warn" });
  expect(quiet.messages).toEqual([]);
  const loud = await open({ logLevel: "debug" });
  await loud.waitForLog("debug", /^engine: became leader as the only member group=kv_0 term=/);
});

it("a node without a logger reports unreachable seeds on standard error", async () => {
  const warned = vi.spyOn(console, "warn").mockReturnValue();
  try {
    const [listen, other] = (await freeAddresses(2)) as [string, string];
    const node = newNode({ listen, seeds: [listen, other], logger: undefined });
    const activated = node.fleet.activate("zone").catch((error: unknown) => error);
    const line = new RegExp(
      ` raft-kv node-\\w+ \\[WARN\\] waiting for the seeds ${other} to answer$`,
    );
    await eventually("a message on standard error", () =>
      warned.mock.calls.some(([text]) => line.test(text)),
    );
    await expect
      .poll(() => warned.mock.calls.join())
      .toMatch(/the seed \S+ does not answer: .*refused/);
    await node.close();
    expect(await activated).toMatchObject({ code: "CLOSED" });
  } finally {
    warned.mockRestore();
  }
});
