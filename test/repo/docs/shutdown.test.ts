/** Runs the snippet in docs/operations/shutdown.md against a real HTTP server. */
import { EventEmitter, once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, type ServerResponse } from "node:http";
import { type AddressInfo, connect } from "node:net";
import { text } from "node:stream/consumers";
import { runInNewContext } from "node:vm";
import { expect, it, onTestFinished } from "vitest";

const PAGE = readFileSync(new URL("../../../docs/operations/shutdown.md", import.meta.url), "utf8");
const REQUEST = "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n";

/** Signals the snippet while a request is in flight. Its timers fire only when the test says so. */
async function shutDownDuringRequest() {
  const server = createServer();
  await once(server.listen(0, "127.0.0.1"), "listening");
  const socket = connect((server.address() as AddressInfo).port, "127.0.0.1");
  onTestFinished(() => void socket.destroy());
  const request = async () => {
    socket.write(REQUEST);
    return (await once(server, "request"))[1] as ServerResponse;
  };
  const first = await request();
  const [process, closed] = [new EventEmitter(), Promise.withResolvers<void>()];
  const timers: (() => void)[] = [];
  runInNewContext(/```js\n(.*?)```/s.exec(PAGE)![1]!, {
    ...{ server, process, worker: { close() {} }, RaftFleet: { close: closed.resolve } },
    setTimeout: (callback: () => void) => ({ unref: () => timers.push(callback) }),
  });
  process.emit("SIGTERM");
  return { socket, first, request, timers, closed: closed.promise };
}

it("a busy keep-alive connection ends with its next response", async () => {
  const { socket, first, request, closed } = await shutDownDuringRequest();
  const second = await request();
  expect(second.getHeader("connection")).toBe("close");
  first.end("first");
  second.end("second");
  expect(await text(socket)).toMatch(/first.*second$/s);
  await closed;
});

it("a response that never ends is cut", async () => {
  const { timers, closed } = await shutDownDuringRequest();
  expect(timers).toHaveLength(1);
  timers[0]!();
  await closed;
});
