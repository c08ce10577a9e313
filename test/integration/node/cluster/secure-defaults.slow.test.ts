/** Ports without configured credentials admit only the node's own user. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { chmodSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from "vitest";
import { type NodeOptions, openStore, type RaftKVNode } from "../../../../ts/index.ts";
import { moduleFile, serve, startServer } from "../../cli/servers.ts";
import { raftKv } from "../../cli/support.ts";
import { newClient, SECRET } from "../../clients/members.ts";
import { freeAddresses, QUICK_CLUSTER, waitForActiveNodes } from "../support/cluster.ts";
import { expectCode } from "../support/errors.ts";
import { newNode, openNode, scratchDirectory } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";

const NO_DIRECTORY = "/dev/null/missing";
const OPEN_WARNING = expect.stringContaining("every user of this machine can read");

let home: string;
beforeEach(() => {
  home = scratchDirectory();
  // A secret in the temporary directory would be used too.
  vi.stubEnv("RAFT_KV_HOME", home).stubEnv("TMPDIR", home);
});
afterEach(() => void vi.unstubAllEnvs());

/** Runs `action` without access to this user's files. */
async function asAnotherUser<T>(action: () => Promise<T>): Promise<T> {
  const { TMPDIR } = process.env;
  const other = scratchDirectory();
  vi.stubEnv("RAFT_KV_HOME", other).stubEnv("TMPDIR", other);
  try {
    return await action();
  } finally {
    vi.stubEnv("RAFT_KV_HOME", home).stubEnv("TMPDIR", TMPDIR);
  }
}

async function expectClosed(seeds: readonly string[]): Promise<void> {
  const connecting = () => newClient(seeds);
  const { message } = await asAnotherUser(() => expectCode(connecting, "INVALID_OPTION"));
  expect(message).toContain("admit only their own user");
  await newClient(seeds);
}

function recordingLogger(warnings: string[]): NodeOptions["logger"] {
  const ignore = () => {};
  return { debug: ignore, info: ignore, warn: (text) => warnings.push(text), error: ignore };
}

const warningsOf = async ({ fleet }: RaftKVNode) => (await fleet.admin.status()).warnings;

describe("the admin server", () => {
  it("serves only probes and metrics without its token, which this user's CLI finds", async () => {
    const node = await openNode({ admin: { port: 0 } });
    await (await openStore({ kv: node.kv })).set("price", 10);
    const address = node.fleet.adminAddress as string;
    const statusOf = async (path: string) => (await fetch(`http://${address}${path}`)).status;
    for (const path of ["/livez", "/metrics"]) expect(await statusOf(path), path).toBe(200);
    for (const path of ["/v1/keys?keyspace=store", "/v1/sysdump", "/dashboard/stream"])
      expect(await statusOf(path), path).toBe(401);
    const refusal = await (await fetch(`http://${address}/v1/sysdump`)).text();
    expect(refusal).toContain("RAFT_KV_HOME");
    expect(refusal).not.toContain(home);

    const name = `admin-${address.replace(":", "-")}`;
    const file = join(home, ".raft-kv", name);
    const modes = [join(home, ".raft-kv"), file].map((path) => statSync(path).mode & 0o777);
    expect(modes).toEqual([0o700, 0o600]);
    const get = ["get", "store", "price", "--connect", address.replace("127.0.0.1", "localhost")];
    expect(await raftKv(get)).toMatchObject({ code: 0, output: "10\n" });
    await asAnotherUser(async () => {
      expect(await raftKv(get)).toMatchObject({ code: 1, errors: expect.stringContaining(name) });
      expect(await raftKv([...get, "--token-file", file])).toMatchObject({ output: "10\n" });
    });

    const dump = join(scratchDirectory(), "dump.json");
    await raftKv(["sysdump", dump, "--connect", address]);
    expect(statSync(dump).mode & 0o777).toBe(0o600);

    const token = readFileSync(file, "utf8");
    await node.close();
    expect(readdirSync(join(home, ".raft-kv"))).toEqual([]);
    await openNode({ admin: { port: Number(address.split(":")[1]) } });
    expect(readFileSync(file, "utf8")).not.toBe(token);
  });

  it("stays closed and warns if its token cannot be saved", async () => {
    vi.stubEnv("RAFT_KV_HOME", NO_DIRECTORY).stubEnv("TMPDIR", NO_DIRECTORY);
    const warnings: string[] = [];
    const { fleet } = await openNode({ admin: { port: 0 }, logger: recordingLogger(warnings) });
    expect(warnings).toEqual([expect.stringMatching(/RAFT_KV_ADMIN_TOKEN.*RAFT_KV_HOME/)]);
    expect((await fetch(`http://${fleet.adminAddress}/livez`)).status).toBe(200);
    expect((await fetch(`http://${fleet.adminAddress}/v1/status`)).status).toBe(401);
  });
});

describe("a peer port on loopback", () => {
  it("is closed for servers that start at once without a home directory", async () => {
    vi.stubEnv("TMPDIR", scratchDirectory());
    home = NO_DIRECTORY;
    vi.stubEnv("RAFT_KV_HOME", home);
    const seeds = await freeAddresses(3);
    const starting = seeds.map((listen) => serve(["--listen", listen, "--seeds", seeds.join()]));
    const [{ admin } = expect.fail()] = await Promise.all(starting);
    expect(await raftKv(["nodes", "--connect", admin])).toMatchObject({ code: 0 });
    await expectClosed(seeds);
  });

  it("admits a client that started before the first node, and holders of the secret", async () => {
    const seeds = await freeAddresses(1);
    await Promise.all([newClient(seeds), openNode({ listen: seeds[0] })]);
    const secret = readFileSync(join(home, ".raft-kv/secret"), "utf8");
    await asAnotherUser(() => newClient(seeds, { secret }));
  });

  it("is closed for a shared node", async () => {
    const seeds = await freeAddresses(1);
    const options = { dataDir: scratchDirectory(), shared: true, listen: seeds[0] };
    await Promise.all([openNode(options), openNode(options)]);
    await expectClosed(seeds);
  });

  it("stays closed if a plaintext server takes the port of a stopped seed", async () => {
    const [own, other] = (await freeAddresses(2)) as [string, string];
    const options = { dataDir: scratchDirectory(), listen: own };
    await (await openNode(options)).close();
    const impostor = createServer((socket) => socket.on("error", () => {}).end("settings"));
    await once(impostor.listen(Number(other.split(":")[1]), "127.0.0.1"), "listening");
    onTestFinished(() => void impostor.close());
    await openNode({ ...options, seeds: [other] });
    await expectClosed([own]);
    await newClient([other, own]);
  });

  it("is not opened if no secret can be saved", async () => {
    vi.stubEnv("RAFT_KV_HOME", NO_DIRECTORY).stubEnv("TMPDIR", NO_DIRECTORY);
    const opening = () => openNode({ listen: "127.0.0.1:0" });
    const { message } = await expectCode(opening, "INVALID_OPTION");
    expect(message).toMatch(/RAFT_KV_SECRET.*RAFT_KV_HOME/);
  });

  it("tightens a folder that others can read", async () => {
    mkdirSync(join(home, ".raft-kv"));
    chmodSync(join(home, ".raft-kv"), 0o755);
    await openNode({ listen: "127.0.0.1:0" });
    expect(statSync(join(home, ".raft-kv")).mode & 0o777).toBe(0o700);
  });
});

describe("a cluster that ran without authentication", () => {
  /** 0.4.0 writes no such file. */
  const forget = (dataDir: string) => rmSync(join(dataDir, "shared/peer-security"));

  it("restarts and grows with a warning, until all nodes restart with insecure: false", async () => {
    const addresses = await freeAddresses(3);
    const options = addresses.map((listen, at) => ({
      ...QUICK_CLUSTER,
      ...{ listen, dataDir: scratchDirectory(), seeds: at === 0 ? [] : addresses.slice(0, 1) },
    }));
    const nodes: RaftKVNode[] = [];
    for (const one of options.slice(0, 2)) nodes.push(await openNode({ ...one, insecure: true }));
    for (const [at, one] of options.slice(0, 2).entries()) {
      await nodes[at]!.close();
      forget(one.dataDir);
      nodes[at] = await openNode(one);
    }
    nodes.push(await openNode(options[2]));
    await waitForActiveNodes(nodes, 3);
    for (const node of nodes) expect(await warningsOf(node)).toContainEqual(OPEN_WARNING);
    // This creates the user's secret, which the client must not insist on.
    await openNode({ listen: "127.0.0.1:0" });
    await newClient(addresses);

    for (const insecure of [false, undefined]) {
      await Promise.all(nodes.splice(0).map((node) => node.close()));
      nodes.push(...(await Promise.all(options.map((one) => openNode({ ...one, insecure })))));
      expect(await warningsOf(nodes[0]!)).not.toContainEqual(OPEN_WARNING);
      await expectClosed(addresses);
    }
  });

  it("is refused by a client with insecure: false", async () => {
    const seeds = await freeAddresses(1);
    await openNode({ listen: seeds[0], insecure: true });
    await newClient(seeds);
    await expectCode(() => newClient(seeds, { insecure: false }), "INVALID_OPTION");
  });

  // Only root can start a process as another user.
  it.runIf(process.platform === "linux" && process.geteuid?.() === 0)(
    "is not trusted behind another user's port",
    async () => {
      const [open, foreign] = (await freeAddresses(2)) as [string, string];
      await openNode({ listen: open, insecure: true });
      const [to, from] = [open, foreign].map((address) => address.split(":")[1]);
      const source = `process.setuid(65534);
        net.createServer((socket) => {
          stream.pipeline(socket, net.connect(${to}, "127.0.0.1"), socket, () => {});
        }).listen(${from}, "127.0.0.1", () => console.log("listening"));`;
      const proxy = spawn(process.execPath, ["-e", source]);
      onTestFinished(() => void proxy.kill());
      await once(proxy.stdout, "data");
      await openNode({ listen: "127.0.0.1:0" });
      await expectCode(() => newClient([foreign]), "INVALID_OPTION");
      await newClient([foreign], { insecure: true });
    },
  );

  it("closes at once if it has a single node", async () => {
    const seeds = await freeAddresses(1);
    const options = { dataDir: scratchDirectory(), listen: seeds[0] };
    await (await openNode({ ...options, insecure: true })).close();
    forget(options.dataDir);
    await openNode(options);
    await expectClosed(seeds);
  });
});

describe("a peer port beyond loopback", () => {
  async function everywhere() {
    const [advertise = ""] = await freeAddresses(1);
    return { listen: advertise.replace("127.0.0.1", "0.0.0.0"), advertise };
  }

  it.each(["0.0.0.0:0", "[::]:0"])("is refused at %s without credentials", async (listen) => {
    const { message } = await expectCode(() => openNode({ listen }), "INVALID_OPTION");
    expect(message).toMatch(/RAFT_KV_SECRET.*RAFT_KV_INSECURE=true/);
  });

  it("accepts a secret that is given at activation", async () => {
    await newNode(await everywhere()).fleet.activate("zone", { secret: SECRET });
  });

  it("is opened by the flag, the variable or the option", async () => {
    const { listen, advertise } = await everywhere();
    const flags = ["--listen", listen, "--advertise", advertise];
    const errors = expect.stringContaining("--insecure");
    expect(await startServer(flags).ended).toMatchObject({ code: 1, errors });
    for (const [more, environment] of [
      [["--insecure"], {}],
      [[], { RAFT_KV_INSECURE: "true" }],
      [moduleFile("export const options = { insecure: true }"), {}],
    ] as const) {
      const server = await serve([...flags, ...more], environment);
      await (await newClient([advertise])).close();
      server.process.kill();
      await server.ended;
    }
  });
});

// The resolver reads "127.1" as 127.0.0.1, but to the node it is a name like any other.
it.runIf(process.platform === "linux")(
  "an empty node alone behind a DNS name founds a cluster only with bootstrapExpect",
  async () => {
    const [listen = ""] = await freeAddresses(1);
    const options = { listen, seeds: [listen.replace("127.0.0.1", "127.1")] };
    const messages: string[] = [];
    const take = (text: string) => void messages.push(text);
    const node = newNode({
      ...options,
      logger: { debug: take, info: take, warn: take, error: take },
    });
    const waiting = expectCode(() => node.fleet.activate("zone"), "CLOSED");
    await eventually("the reason", () => messages.some((text) => text.includes("only 1 of 3")));
    await node.close();
    await waiting;
    await openNode({ ...options, bootstrapExpect: 1 });
  },
);
