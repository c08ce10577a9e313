/** A way to a node on loopback that lets only so much pass. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { onTestFinished } from "vitest";

/** See the head of this file. What the node sends back is not held up. */
export class Narrows {
  address = "";
  /** Bytes that have passed. */
  passed = 0;
  private limit = Number.POSITIVE_INFINITY;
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

  private carry(from: Socket, to: Socket): void {
    this.sockets.add(from);
    to.pipe(from);
    from.on("data", (bytes) => {
      to.write(bytes);
      this.passed += bytes.length;
      if (this.passed > this.limit && bytes.length > 4_096) from.pause();
    });
    from.on("error", () => undefined).on("close", () => to.destroy());
    to.on("error", () => undefined).on("close", () => from.destroy());
  }
}
