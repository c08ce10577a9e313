/** Loopback TCP proxies that deliver in steps, so that a test can count a call's round trips. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { onTestFinished } from "vitest";
import { sleep } from "./waiting.ts";

/**
 * While it counts, the network holds all bytes until the nodes have fallen silent, and then delivers
 * them at once. The time that nodes spend between two messages thus adds nothing.
 */
export class LockstepNetwork {
  /** The deliveries of the next step, or `undefined` while bytes pass at once. */
  private held: (() => void)[] | undefined;

  /** Starts a proxy for the node that listens on `listen`, and returns the address to advertise. */
  async proxy(listen: string): Promise<string> {
    const port = Number(listen.split(":")[1]);
    const sockets = new Set<Socket>();
    const server = createServer({ noDelay: true }, (from) => {
      const to = connect({ host: "127.0.0.1", port, noDelay: true });
      sockets.add(from).add(to);
      this.forward(from, to);
      this.forward(to, from);
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    onTestFinished(() => {
      server.close();
      for (const socket of sockets) socket.destroy();
    });
    return `127.0.0.1:${(server.address() as AddressInfo).port}`;
  }

  /**
   * Returns the round trips that `call` waits for, each of which is two steps. A node that is silent
   * for `silenceMs` and then sends misses a step, so the result may be too high, but never too low.
   */
  async roundTrips(call: () => Promise<unknown>, silenceMs: number): Promise<number> {
    const held: (() => void)[] = [];
    this.held = held;
    let [steps, isOver] = [0, false];
    const called = call().finally(() => {
      isOver = true;
    });
    // Its failure is reported below.
    called.catch(() => undefined);
    while (!isOver) {
      const before = held.length;
      await sleep(silenceMs);
      if (isOver || held.length === 0 || held.length > before) continue;
      steps++;
      for (const deliver of held.splice(0)) deliver();
    }
    this.held = undefined;
    for (const deliver of held) deliver();
    await called;
    return steps / 2;
  }

  private forward(from: Socket, to: Socket): void {
    const send = (deliver: () => void) => (this.held ? this.held.push(deliver) : deliver());
    from.on("data", (bytes) => send(() => to.write(bytes)));
    from.on("error", () => undefined).on("close", () => send(() => to.destroy()));
  }
}
