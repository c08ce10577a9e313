/** The replay of restores in a legacy shard's log. */
import { describe, expect, it } from "vitest";
import { Writer } from "../../../ts/base/codec/index.ts";
import type { ValuePerKey } from "../../../ts/shard/module/module.ts";
import { writeEntry } from "../../../ts/shard/protocol/entry-codec.ts";
import {
  type ChangesReply,
  type ChunkReply,
  type PlacedReply,
  type StatusReply,
  shardCommand,
  shardRead,
} from "../../../ts/shard/protocol/requests.ts";
import { digestOf, END, Group, hashOf } from "./harness.ts";

/** Mutates values in place, which must not affect an open snapshot. */
const LISTS: ValuePerKey = {
  command: (previous, size, _key, arg) => {
    if (arg === "unset") return [size, 1, undefined, 0];
    const list = (previous as number[] | undefined) ?? [];
    list.push(arg as number);
    return [list.length, 1, list, list.length];
  },
  query: (value) => [value, 1],
};

const HALF = END / 2;

/** The steps of moving the upper half from one group to another, one at a time. */
function* splitting(sender: Group, receiver: Group): Generator<void, void> {
  const range = { start: HALF, end: END };
  receiver.tell(shardCommand.expect(1, range, sender.group));
  sender.tell(shardCommand.begin(1, range, receiver.group));
  const { since } = (sender.read(shardRead.status()) as StatusReply).status;
  yield;
  for (let cursor: number | null = HALF; cursor !== null;) {
    const chunk = sender.read(shardRead.chunk(1, cursor, 100)) as ChunkReply;
    receiver.tell(shardCommand.install(1, chunk.entries));
    cursor = chunk.cursor;
    yield;
  }
  const reply = sender.tell(shardCommand.handOver(1));
  if (!("certificate" in reply)) throw new Error("no certificate");
  for (let after = since as number, left = 1; left > 0;) {
    const changes = sender.read(shardRead.changes(1, after, 100)) as ChangesReply;
    receiver.tell(shardCommand.install(1, changes.entries));
    ({ watermark: after, left } = changes);
    yield;
  }
  receiver.tell(shardCommand.open(1, reply.certificate));
  yield;
  sender.tell(shardCommand.finish(1));
}

/** Returns the group's entries in backup format. */
function allOf(group: Group): Uint8Array {
  const writer = new Writer();
  for (const entry of group.entries()) writeEntry(writer, entry);
  return writer.copy();
}

function filled(count: number, range = { start: 0, end: END }): Group {
  const group = new Group(1, LISTS, range);
  for (let at = 0; at < count; at++) {
    const hash = hashOf(`key-${at}`);
    if (hash >= range.start && hash < range.end) group.run(`key-${at}`, at);
  }
  return group;
}

describe("restoring entries", () => {
  it("reproduces the source shard and is idempotent", () => {
    const from = filled(100);
    const to = new Group(2, LISTS, { start: 0, end: END });
    const twin = to.clone();
    const command = shardCommand.place(allOf(from), false);
    const placed = { type: "placed", start: 0, end: END, placed: 100, equal: 0, differing: 0 };
    for (const group of [to, twin]) expect(group.tell(command)).toMatchObject(placed);
    expect(to.contents()).toEqual(from.contents());
    expect(to.state).toMatchObject({ keys: 100, size: 100 });
    const digest = digestOf(to.machine);
    expect(digestOf(twin.machine)).toBe(digest);
    expect(to.tell(command)).toMatchObject({ placed: 0, equal: 100 });
    expect(digestOf(to.machine)).toBe(digest);
    to.run("key-1", 7);
    expect(to.contents().get("key-1")).toEqual([1, 7]);
    expect(from.contents().get("key-1")).toEqual([1]);
  });

  it("changes nothing on a conflict unless overwriting is requested", () => {
    const entries = allOf(filled(50));
    const to = new Group(2, LISTS, { start: 0, end: END });
    to.run("key-3", "unset");
    to.run("key-7", 99);
    const digest = digestOf(to.machine);
    const refused = to.tell(shardCommand.place(entries, false)) as PlacedReply;
    expect(refused).toMatchObject({ placed: 0, equal: 0, differing: 1, example: "key-7" });
    expect(digestOf(to.machine)).toBe(digest);
    const taken = to.tell(shardCommand.place(entries, true));
    expect(taken).toMatchObject({ placed: 50, differing: 1 });
    expect(to.contents()).toEqual(filled(50).contents());
    expect(to.state).toMatchObject({ keys: 50, size: 50 });
  });

  it("skips unowned keys, even during a transfer", () => {
    const entries = allOf(filled(80));
    const sender = new Group(1, LISTS, { start: 0, end: END });
    const receiver = new Group(2, LISTS, null);
    for (const _ of splitting(sender, receiver)) {
      for (const group of [sender, receiver]) {
        const { start, end } = group.state;
        const reply = group.tell(shardCommand.place(entries, false)) as PlacedReply;
        expect(reply).toMatchObject({ start, end, differing: 0 });
      }
    }
    const both = new Map([...sender.contents(), ...receiver.contents()]);
    expect(both).toEqual(filled(80).contents());
  });

  it("is invisible to snapshots and checksums that started earlier", () => {
    const to = filled(40);
    const before = digestOf(to.machine);
    const pass = to.machine.checksum();
    const writer = to.machine.snapshot();
    const other = new Group(3, LISTS, { start: 0, end: END });
    for (let at = 0; at < 60; at++) other.run(`key-${at}`, -at);
    to.tell(shardCommand.place(allOf(other), true));
    expect(to.contents()).toEqual(other.contents());
    expect(pass.next(Number.POSITIVE_INFINITY)).toBe(before);
    const pieces: Uint8Array[] = [];
    for (let piece = writer.next(500); piece !== null; piece = writer.next(500)) pieces.push(piece);
    const restored = new Group(1, LISTS, null);
    restored.load(pieces, [], 1, 1);
    expect(digestOf(restored.machine)).toBe(before);
  });

  it("refuses malformed entries and changes nothing", () => {
    const to = filled(5);
    const digest = digestOf(to.machine);
    const entries = allOf(filled(20));
    for (const bytes of [entries.subarray(0, 30), new Uint8Array([1, 2, 3]), entries.subarray(5)]) {
      expect(to.tell(shardCommand.place(bytes, true))).toMatchObject({ code: "REJECTED" });
    }
    expect(digestOf(to.machine)).toBe(digest);
  });
});
