/** Added latency: delay.c holds back every packet between processes, and slow-sync.c every sync. */
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { join } from "node:path";
import { cpuOf, isInsecure, LOOPBACK, type Network } from "../contenders/peers.ts";
import { median } from "./results.ts";

const DELAYED: Network = { listen: "192.0.2.1", dial: "192.0.2.2" };
/** Required beyond loopback. It can be public, because the network is private to the benchmark. */
const SECRET = "raft-kv-benchmark-delayed-network";

/** These paths hold for the source file and for its bundle in bench/dist. */
const SOURCE = join(import.meta.dirname, "../headline/delay.c");
const SYNC_SOURCE = join(import.meta.dirname, "../headline/slow-sync.c");
const PINGS = 101;

/**
 * Compiles the relay into `directory`, and returns the `fork` options that run a program on the
 * delayed network. Throws the reason if this machine cannot provide one.
 */
export function prepareDelay(
  directory: string,
  roundTripMs: number,
): { execPath: string; execArgv: string[] } {
  if (process.platform !== "linux") throw new Error("it needs Linux");
  const execPath = join(directory, "delay");
  const execArgv = [String(Math.round(roundTripMs * 500)), process.execPath];
  runOrThrow("cc", ["-O2", "-o", execPath, SOURCE]);
  runOrThrow(execPath, [...execArgv, "--version"]);
  return { execPath, execArgv };
}

/** Compiles the library into `directory`, and returns the `fork` options that slow down syncs. */
export function prepareSlowSync(directory: string, addedMs: number): { env: NodeJS.ProcessEnv } {
  if (process.platform !== "linux") throw new Error("slow syncs need Linux");
  const library = join(directory, "slow-sync.so");
  runOrThrow("cc", ["-O2", "-shared", "-fPIC", "-o", library, SYNC_SOURCE]);
  const microseconds = String(Math.round(addedMs * 1000));
  return { env: { ...process.env, LD_PRELOAD: library, RAFT_KV_BENCH_SYNC_US: microseconds } };
}

/** The network in which this process runs. */
export function currentNetwork(): Network {
  if (process.env.RAFT_KV_BENCH_RELAY === undefined) return LOOPBACK;
  return isInsecure() ? DELAYED : { ...DELAYED, secret: SECRET };
}

function runOrThrow(command: string, args: readonly string[]): void {
  const { error, status, stderr } = spawnSync(command, args, { encoding: "utf8" });
  if (error !== undefined) throw new Error(`cannot run ${command}: ${error.message}`);
  if (status !== 0) throw new Error(stderr.trim().split("\n")[0]);
}

/** The relay's CPU time so far in microseconds, or 0 outside the delayed network. */
export function relayCpu(): number {
  const pid = process.env.RAFT_KV_BENCH_RELAY;
  return pid === undefined ? 0 : cpuOf(Number(pid));
}

/** The median round-trip time of a TCP connection, in milliseconds. */
export async function measureRoundTrip({ listen, dial }: Network): Promise<number> {
  const server = createServer({ noDelay: true }, (socket) => socket.pipe(socket));
  await once(server.listen(0, listen), "listening");
  const { port } = server.address() as AddressInfo;
  const socket = connect({ host: dial, port, noDelay: true });
  const times: number[] = [];
  while (times.length < PINGS) {
    const start = performance.now();
    socket.write("x");
    await once(socket, "data");
    times.push(performance.now() - start);
  }
  socket.end();
  await once(server.close(), "close");
  return median(times) ?? 0;
}
