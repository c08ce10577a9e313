/** Which replies accompany a proposal. */
import { expect, it, vi } from "vitest";
import { ANSWER_BYTES } from "../../../../ts/base/limits.ts";
import type { Result } from "../../../../ts/replica/machine/machine.ts";
import { encodeResults, packAnswer } from "../../../../ts/replica/machine/result.ts";
import { CachedKey } from "../../../../ts/shard/cache/cached-key.ts";
import { Call, type Submitter, Ticket } from "../../../../ts/shard/commands/calls.ts";
import { sessionIn } from "../../../../ts/shard/commands/senders.ts";
import { notYet } from "../../../../ts/shard/format/entry.ts";
import { encodeReplies } from "../../../../ts/shard/leader/write/replies.ts";

const [TICKET, NODE] = [9, 5];

/** A ticket whose commands have run with these results, each on a key of its own. */
function executed(results: readonly Result[], submitter: Submitter | null = null) {
  const ticket = new Ticket(TICKET, new Uint8Array(0), { completeRun: () => true }, submitter);
  const sender = sessionIn([], NODE, 1);
  ticket.add(results.length);
  const calls = results.map((result, at) =>
    Object.assign(new Call(ticket, sender, at, false, at, 0), { result, keyEnd: 1 }),
  );
  const keys = calls.map((call, at) => {
    const key = new CachedKey(null as never, at, at, at, 0, 0);
    key.add(call);
    return key;
  });
  return { ticket, calls, keys };
}

it("attaches a ticket's reply to the entry with its last commands", () => {
  const { ticket, calls, keys } = executed(["a", "b"]);
  expect(encodeReplies(keys.slice(0, 1))).toBeUndefined();
  ticket.settled(calls[0]!, "a");
  const list = Buffer.from(encodeReplies(keys.slice(1))!);
  const results = encodeResults([[NODE, 1, [0, 1], [packAnswer("a"), packAnswer("b")]]]);
  expect([list.readBigUInt64LE(0), list.readUInt32LE(8)]).toEqual([BigInt(TICKET), results.length]);
  expect([...list.subarray(12)]).toEqual([...results]);
});

it("does not send an attached result ahead of its commit", () => {
  const { ticket, calls, keys } = executed(["a", "b"]);
  ticket.settled(calls[0]!, "a");
  encodeReplies(keys.slice(1));
  const send = vi.fn(async (_to: unknown, _results: Uint8Array) => 0);
  ticket.results!.sendAhead(send, () => undefined);
  expect(send.mock.calls[0]![1]).toEqual(encodeResults([[NODE, 1, [0], [packAnswer("a")]]]));
});

it("leaves a reply to the host if a hook must run first", () => {
  const { keys } = executed(["a", "b"]);
  keys[1]!.hasHookEvents = true;
  expect(encodeReplies(keys)).toBeUndefined();
});

it("leaves a reply to the host if it requests a retry", () => {
  expect(encodeReplies(executed([notYet()]).keys)).toBeUndefined();
  const { ticket, calls, keys } = executed(["a", "b"]);
  ticket.settled(calls[0]!, notYet());
  expect(encodeReplies(keys.slice(1))).toBeUndefined();
});

it("leaves local, large and keyless replies to the host", () => {
  expect(encodeReplies(executed(["a"], { settled: () => undefined }).keys)).toBeUndefined();
  expect(encodeReplies(executed(["x".repeat(ANSWER_BYTES + 1)]).keys)).toBeUndefined();
  const { calls, keys } = executed(["a"]);
  calls[0]!.keyEnd = 0;
  expect(encodeReplies(keys)).toBeUndefined();
});
