/** Starts a contender: its servers, and three application processes connected to them. */
import { type ChildProcess, fork } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { startEtcdCluster } from "../contenders/etcd.ts";
import { cpuOf, freePorts, type Network, type Server } from "../contenders/peers.ts";
import { startRedis, startReplicatedRedis } from "../contenders/redis.ts";
import { memberOptions, startServeCluster } from "../contenders/serve.ts";
import type { Calls } from "./application.ts";
import type { Endpoint } from "./connections.ts";
import { nameOf } from "./data.ts";
import { type ContenderName, type DataSet, PROCESSES } from "./scenarios.ts";

/** The bundle of `keyspaces.ts`. */
const KEYSPACES = join(import.meta.dirname, "keyspaces.mjs");

/** Controls an application process. */
export class Application {
  private readonly child: ChildProcess;
  private readonly exited: Promise<unknown>;

  constructor(execArgv: string[]) {
    const program = join(import.meta.dirname, "application.mjs");
    this.child = fork(program, { execArgv, serialization: "advanced" });
    this.exited = new Promise((resolve) => this.child.once("exit", resolve));
  }

  get pid(): number {
    return this.child.pid ?? 0;
  }

  /** Only one call may be in flight. */
  call<Name extends keyof Calls>(
    name: Name,
    argument: Parameters<Calls[Name]>[0],
  ): Promise<Awaited<ReturnType<Calls[Name]>>> {
    return new Promise((resolve, reject) => {
      const onExit = () => reject(new Error("an application process exited"));
      this.child.once("exit", onExit);
      this.child.once("message", ({ result, error }: { result: never; error?: string }) => {
        this.child.off("exit", onExit);
        if (error === undefined) resolve(result);
        else reject(new Error(error));
      });
      this.child.send([name, argument], (error) => error !== null && onExit());
    });
  }

  async stop(): Promise<void> {
    if (this.child.connected) this.child.disconnect();
    await this.exited;
  }
}

export interface Deployment {
  readonly name: ContenderName;
  readonly applications: readonly Application[];
  /** The process IDs of the applications and servers. */
  readonly pids: readonly number[];
  /** Points the applications at a data set, which is filled at its first use. Resolves with whether it was. */
  use(data: DataSet): Promise<boolean>;
  /** The CPU time of all applications and servers so far, in microseconds. */
  cpu(): number;
  stop(): Promise<void>;
}

export interface Environment {
  readonly directory: string;
  readonly network: Network;
  readonly peersFolder: string;
  /** A folder for CPU profiles of the application processes. */
  readonly profileFolder: string | undefined;
}

async function startServers(
  name: ContenderName,
  directory: string,
  network: Network,
): Promise<{ servers: readonly Server[]; endpoints: readonly Endpoint[] }> {
  const forAll = (endpoint: Endpoint) => Array.from({ length: PROCESSES }, () => endpoint);
  switch (name) {
    case "members": {
      const options = memberOptions(directory, await freePorts(PROCESSES), network);
      return { servers: [], endpoints: options.map((it) => ({ kind: name, options: it })) };
    }
    case "clients":
    case "local-clients": {
      const { servers, seeds } = await startServeCluster(directory, network, {}, KEYSPACES);
      return { servers, endpoints: forAll({ kind: name, seeds, secret: network.secret }) };
    }
    case "shared": {
      const options = { dataDir: directory, shared: true };
      return { servers: [], endpoints: forAll({ kind: name, options }) };
    }
    case "one-redis": {
      const [port = 0] = await freePorts(1);
      const servers = [await startRedis(directory, port, undefined, network)];
      return { servers, endpoints: forAll({ kind: name, host: network.dial, port }) };
    }
    case "redis": {
      const { servers, port } = await startReplicatedRedis(directory, network);
      return { servers, endpoints: forAll({ kind: name, host: network.dial, port }) };
    }
    case "etcd": {
      const { servers, urls } = await startEtcdCluster(directory, PROCESSES, network);
      return { servers, endpoints: forAll({ kind: name, urls }) };
    }
  }
}

/** Resolves when the applications are connected. */
export async function deploy(name: ContenderName, environment: Environment): Promise<Deployment> {
  const { network, peersFolder, profileFolder } = environment;
  const directory = join(environment.directory, name);
  mkdirSync(directory, { recursive: true });
  const { servers, endpoints } = await startServers(name, directory, network);
  const execArgv =
    profileFolder === undefined ? [] : ["--cpu-prof", "--cpu-prof-dir", join(profileFolder, name)];
  const started = endpoints.map((endpoint) => [new Application(execArgv), endpoint] as const);
  const applications = started.map(([application]) => application);
  const processes = [...applications, ...servers];
  const stop = async () => {
    await Promise.all(processes.map((it) => it.stop()));
  };
  try {
    await Promise.all(
      started.map(([it, endpoint]) => it.call("connect", { endpoint, peersFolder })),
    );
  } catch (error) {
    await stop();
    throw error;
  }
  const pids = processes.map(({ pid }) => pid);
  const cpu = () => pids.reduce((sum, pid) => sum + cpuOf(pid), 0);
  const filled = new Set<string>();
  let current: string | undefined;
  const use = async (data: DataSet) => {
    if (current === nameOf(data)) return false;
    current = nameOf(data);
    await Promise.all(applications.map((it) => it.call("use", data)));
    if (filled.has(current)) return false;
    filled.add(current);
    await applications[0]?.call("fill", data);
    // The data may have caused a split.
    await applications[0]?.call("use", data);
    return true;
  };
  return { name, applications, pids, use, cpu, stop };
}
