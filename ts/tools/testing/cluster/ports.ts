/** Allocates loopback ports for test nodes. */
import { createServer, type Server } from "node:net";

/** Below the ephemeral range, so the OS does not reassign a stopped node's port. */
const FIRST_PORT = 10_000;
const PORTS = 20_000;
/**
 * Each process reserves a block of this many ports by listening on the first one until it exits.
 */
const PORTS_PER_PROCESS = 200;
const BLOCKS = PORTS / PORTS_PER_PROCESS;

let block: Promise<number> | undefined;
let next = 0;

/** Returns unused loopback addresses from this process's block. */
export async function freeAddresses(count: number): Promise<string[]> {
  block ??= reserveBlock();
  const first = await block;
  const addresses: string[] = [];
  for (let left = PORTS_PER_PROCESS; addresses.length < count; left--) {
    if (left === 0) throw new Error(`no port from ${first} on is free for a test node`);
    next = (next % (PORTS_PER_PROCESS - 1)) + 1;
    const port = first + next;
    const server = await listen(port);
    if (server === null) continue;
    await new Promise((resolve) => server.close(resolve));
    addresses.push(`127.0.0.1:${port}`);
  }
  return addresses;
}

/** Reserves a free block and returns its first port. */
async function reserveBlock(): Promise<number> {
  for (let attempt = 0; attempt < BLOCKS; attempt++) {
    const port = FIRST_PORT + ((process.pid + attempt) % BLOCKS) * PORTS_PER_PROCESS;
    const server = await listen(port);
    if (server === null) continue;
    server.unref();
    return port;
  }
  throw new Error("no port from 10000 to 29999 is free for a test node");
}

function listen(port: number): Promise<Server | null> {
  const server = createServer();
  return new Promise((resolve) => {
    server.once("error", () => resolve(null));
    // Without `exclusive`, node:cluster workers would share the port.
    server.listen({ port, host: "127.0.0.1", exclusive: true }, () => resolve(server));
  });
}
