/** A way to a node on loopback that lets only so much pass, or takes time. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { onTestFinished } from "vitest";
import { eventually } from "./waiting.ts";

/** So far into a connection stands the address of who has dialled, and no other. */
const HELLO_BYTES = 256;

/** See the head of this file. What the node sends back has no limit. */
export class Narrows {
  address = "";
  /** Bytes that have passed. */
  passed = 0;
  private limit = Number.POSITIVE_INFINITY;
  private late = { by: 0, for: "" };
  private readonly sockets = new Set<Socket>();

  /** In front of where a node listens. */
  static async before(listen: string): Promise<Narrows> {
    const narrows = new Narrows();
    const port = Number(listen.split(":")[1]);
    const server = createServer({ noDelay: true }, (from) =>
      narrows.carry(from, connect({ host: "127.0.0.1", port, noDelay: true })),
    );
    await once(server.listen(0, "127.0.0.1"), "listening");
    narrows.address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    onTestFinished(() => {
      server.close();
      for (const socket of narrows.sockets) socket.destroy();
    });
    return narrows;
  }

  /** Lets so many more bytes pass, and then only the little that keeps connections alive. */
  allow(bytes: number): void {
    this.limit = this.passed + bytes;
    for (const socket of this.sockets) socket.resume();
  }

  /** Lets some 2 MB pass in a second until something is so; how many that were. */
  async trickle(isSo: (bytes: number) => Promise<boolean> | boolean): Promise<number> {
    const before = this.passed;
    const look = async () => {
      this.allow(0);
      await sleep(30);
      return isSo(this.passed - before);
    };
    await eventually("enough to have trickled", look, 120_000);
    return this.passed - before;
  }

  /** Has answers come so many milliseconds later: all, or those to the node that says, without TLS, that it has an address. */
  delay(by: number, address = ""): void {
    this.late = { by, for: address };
  }

  private carry(from: Socket, to: Socket): void {
    this.sockets.add(from);
    let hello = "";
    let sent: Promise<unknown> = Promise.resolve();
    const answer = (send: () => void) => {
      const isLate = this.late.by > 0 && hello.includes(this.late.for);
      sent = Promise.all([sent, isLate && sleep(this.late.by)]).then(send);
    };
    to.on("data", (bytes) => answer(() => from.write(bytes)));
    from.on("data", (bytes) => {
      if (hello.length < HELLO_BYTES)
        hello += bytes.toString("latin1", 0, HELLO_BYTES - hello.length);
      to.write(bytes);
      this.passed += bytes.length;
      if (this.passed > this.limit && bytes.length > 4_096) from.pause();
    });
    from.on("error", () => undefined).on("close", () => to.destroy());
    to.on("error", () => undefined).on("close", () => answer(() => from.destroy()));
  }
}
