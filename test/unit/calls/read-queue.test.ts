/** Fair scheduling of inbound reads on an overloaded leader. */
import { expect, onTestFinished, test, vi } from "vitest";
import { ReadQueue } from "../../../ts/calls/read/read-server.ts";

test("a node with fast reads gets as much time as a node with slow reads", async () => {
  vi.useFakeTimers({ toFake: ["performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const queue = new ReadQueue();
  const ran: number[] = [];
  const send = (node: number, length: number, milliseconds: number) =>
    Array.from({ length }, () =>
      queue.take(node, {}, () => vi.advanceTimersByTime(milliseconds) && ran.push(node)),
    );
  await Promise.all([...send(1, 4, 26), ...send(2, 60, 1)]);
  expect(ran.join("")).toMatch(/^112{26}12{26}12{8}$/);
});
