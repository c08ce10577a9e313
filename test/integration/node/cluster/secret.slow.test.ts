/** Authentication with a shared cluster secret, and rotating it without downtime. */
import { get } from "node:https";
import { join } from "node:path";
import { expect, it } from "vitest";
import type { NodeOptions, RaftKVNode } from "../../../../ts/index.ts";
import { Secrets } from "../../../../ts/replica/addon/secret.ts";
import { freeAddresses, QUICK_CLUSTER, waitForActiveNodes } from "../support/cluster.ts";
import { expectCode } from "../support/errors.ts";
import { counterModule } from "../support/modules.ts";
import { newNode, scratchDirectory } from "../support/nodes.ts";
import { waitForPlacement } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

const FIRST = "q3JtVxk0p7SWcE1uY9aZbR5nHf2LmD8o";
const SECOND = "Zk81hTnw+0sV/yQ4eB6rXcJ7mUg3PaLd=";
const CERTIFICATES = join(import.meta.dirname, "../support/certificates");
const REFUSED = /^warn: .*refused by/;

/** A node that records its log messages. */
class LoggingNode {
  readonly node: RaftKVNode;
  readonly messages: string[] = [];

  constructor(options: NodeOptions) {
    const take = (level: string) => (message: string) => this.messages.push(`${level}: ${message}`);
    const logger = {
      ...{ debug: take("debug"), info: take("info") },
      ...{ warn: take("warn"), error: take("error") },
    };
    this.node = newNode({ ...QUICK_CLUSTER, ...options, logger });
  }

  /** Waits for a log message that matches the pattern. */
  waitForLog(pattern: RegExp): Promise<string> {
    return eventually(`a log message like ${pattern}`, () =>
      this.messages.find((line) => pattern.test(line)),
    );
  }
}

/** Tries to join until the node logs the expected reason for its failure. */
async function waitForJoinLog(peer: LoggingNode, pattern: RegExp): Promise<void> {
  const joining = expectCode(() => peer.node.fleet.activate("zone"), "CLOSED");
  await peer.waitForLog(pattern);
  await peer.node.close();
  await joining;
}

async function openCounts({ node }: LoggingNode): Promise<void> {
  await node.kv.init();
  await node.kv.openKeyspace("counts", counterModule, null, { maxShards: 1 });
}

it("a node with a wrong or missing secret is rejected, and both sides log why", async () => {
  const [own, second, third, fourth] = (await freeAddresses(4)) as [string, string, string, string];
  const seeds = [own];
  const member = new LoggingNode({ listen: own, seeds, secret: FIRST });
  await member.node.fleet.activate("zone");
  const friend = new LoggingNode({ listen: second, seeds, secret: [SECOND, FIRST] });
  await friend.node.fleet.activate("zone");
  await waitForActiveNodes([member.node, friend.node], 2);
  const name = await friend.node.fleet.nodeName();
  await member.waitForLog(new RegExp(`^info: ${name} at ${second} has joined the cluster`));
  expect(member.messages.join("\n")).not.toMatch(REFUSED);

  const differing = /^warn: .*does not have this node's secret: give all nodes of a cluster/;
  const stranger = new LoggingNode({ listen: third, seeds, secret: SECOND });
  await waitForJoinLog(stranger, differing);
  await member.waitForLog(differing);
  const open = new LoggingNode({ listen: fourth, seeds, insecure: true });
  await waitForJoinLog(open, /^warn: .*speaks TLS, and this node has neither the option secret/);
  await member.waitForLog(/^warn: .*does not speak TLS, and this node has the option secret/);
  await waitForActiveNodes([member.node], 2);
  expect([...member.messages, ...stranger.messages].join("\n")).not.toContain(FIRST);
});

it("two rolling restarts rotate the secret while the cluster keeps serving", async () => {
  const seeds = await freeAddresses(3);
  const directories = seeds.map(() => scratchDirectory());
  const peers: LoggingNode[] = [];
  const start = async (at: number, secret: string | string[]) => {
    const dataDir = directories[at] as string;
    const peer = new LoggingNode({ listen: seeds[at], seeds, dataDir, secret });
    peers[at] = peer;
    await peer.node.fleet.activate("abc"[at] as string);
    await openCounts(peer);
  };
  await Promise.all(seeds.map((_, at) => start(at, FIRST)));
  await waitForPlacement(peers.map(({ node }) => node));
  let count = 0;
  const said: string[] = [];
  for (const secret of [[SECOND, FIRST], SECOND]) {
    for (const at of seeds.keys()) {
      said.push(...(peers[at] as LoggingNode).messages);
      await peers[at]?.node.close();
      const caller = peers[(at + 1) % 3] as LoggingNode;
      expect(await caller.node.kv.command("counts", "key", "add")).toBe(++count);
      await start(at, secret);
      for (const { node } of peers) {
        expect(await node.kv.command("counts", "key", "add")).toBe(++count);
      }
      await eventually("a healthy cluster", async () => {
        const { healthy, nodes } = await caller.node.fleet.admin.status();
        return healthy && nodes.reachable === 3;
      });
    }
  }
  said.push(...peers.flatMap((peer) => peer.messages));
  expect(said.filter((line) => REFUSED.test(line))).toEqual([]);
  const [listen] = await freeAddresses(1);
  await waitForJoinLog(new LoggingNode({ listen, seeds, secret: FIRST }), /this node's secret/);
});

it("a node whose certificate does not match its address cannot join", async () => {
  const [own, other] = (await freeAddresses(2)) as [string, string];
  const file = (name: string) => join(CERTIFICATES, name);
  const tls = {
    ca: file("cluster-ca.pem"),
    cert: file("cluster-node.pem"),
    key: file("cluster-node.key"),
  };
  const member = new LoggingNode({ listen: own, seeds: [own], tls });
  await member.node.fleet.activate("zone");
  // The certificate is for 127.0.0.1.
  const listen = other.replace("127.0.0.1", "127.0.0.2");
  const misplaced = new LoggingNode({ listen, seeds: [own], tls });
  const reason = `cannot reach it at its address ${listen}: .*certificate`;
  await waitForJoinLog(misplaced, new RegExp(`could not admit this node yet: .*${reason}`));
  expect(await member.node.fleet.admin.nodes()).toHaveLength(1);
  expect(member.messages.join("\n")).not.toContain("has joined");
});

it("a node with an exposed, unauthenticated port warns at startup and stays healthy", async () => {
  const warning = /anyone who can reach 0\.0\.0\.0:\d+ can join this cluster.*RAFT_KV_SECRET/;
  for (const [options, warns] of [
    [{ insecure: true }, true],
    [{ secret: FIRST }, false],
  ] as const) {
    const [advertise = ""] = await freeAddresses(1);
    const listen = advertise.replace("127.0.0.1", "0.0.0.0");
    const { node, messages: said } = new LoggingNode({ listen, advertise, ...options });
    await node.fleet.activate("zone");
    const { healthy, warnings } = await node.fleet.admin.status();
    expect(healthy).toBe(true);
    expect(warnings).toEqual(warns ? [expect.stringMatching(warning)] : []);
    expect(said.filter((line) => line.startsWith("warn"))).toHaveLength(warns ? 1 : 0);
  }
});

it("the admin server is secured by the node's secret as well", async () => {
  const node = newNode({ secret: [SECOND, FIRST], admin: { port: 0 } });
  await node.fleet.activate("zone");
  const [host, port] = (node.fleet.adminAddress as string).split(":");
  const ask = async (secret: string) => {
    const { serverName: servername, ...tls } = await new Secrets([secret]).certificates();
    const options = { host, port, path: "/v1/status", servername, agent: false, ...tls };
    return new Promise<number | string>((resolve) => {
      get(options, (response) => resolve(response.resume().statusCode ?? 0)).on(
        "error",
        ({ message }) => resolve(message),
      );
    });
  };
  expect(await ask(SECOND)).toBe(200);
  expect(await ask(`${SECOND}x`)).toEqual(expect.any(String));
});
