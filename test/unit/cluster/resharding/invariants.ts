/** The invariants of range transfer, as checks on the two shards of an exploration. */
import { HASH_END } from "../../../../ts/base/limits.ts";
import type { StatusReply } from "../../../../ts/shard/protocol/requests.ts";
import type { HashRange } from "../../../../ts/shard/protocol/status.ts";
import type { Scenario, World } from "./explorer.ts";
import { hashed } from "./shard.ts";

/** The values that the commands so far must have left. */
function expectedValues({ effects }: World): Map<string, string[]> {
  const expected = new Map<string, string[]>();
  for (const { id, key, kind } of effects) {
    if (kind === "unset") expected.delete(key);
    else expected.set(key, [...(expected.get(key) ?? []), `r${id}`]);
  }
  return expected;
}

export function checkOpened(world: World): void {
  const receiver = world.groups[1];
  const { start, keys } = receiver.status();
  const owned = [...expectedValues(world)].filter(([key]) => hashed(key).hash >= start);
  for (const [key, value] of owned) {
    const found = JSON.stringify(receiver.get(key));
    if (found !== JSON.stringify(value)) throw new Error(`${key} is ${found} after the opening`);
  }
  if (keys !== owned.length) throw new Error(`the receiver opened with ${keys} keys`);
}

export function checkAlways(scenario: Scenario, world: World): void {
  const [sender, receiver] = world.groups.map((group) => group.status()) as [
    StatusReply,
    StatusReply,
  ];
  const ranges: HashRange[] = [];
  if (sender.start < sender.end) ranges.push(sender);
  if (receiver.start < receiver.end) ranges.push(receiver);
  const between = sender.status.type === "handedOver" && !ownsRange(receiver, scenario.range);
  if (between) ranges.push(sender.status as HashRange);
  ranges.sort((a, b) => a.start - b.start);
  let covered = 0;
  for (const { start: from, end } of ranges) {
    if (from !== covered) throw new Error(`ranges do not tile: ${JSON.stringify(ranges)}`);
    covered = end;
  }
  if (covered !== HASH_END) throw new Error(`ranges end at ${covered}`);
  if (sender.parked > 0) throw new Error("the sender parks");
  if (receiver.parked > scenario.operations.length) throw new Error("parked more than was sent");
  const counts = new Map<number, number>();
  for (const { id } of world.effects) counts.set(id, (counts.get(id) ?? 0) + 1);
  for (const [id, count] of counts) {
    if (count > 1) throw new Error(`request ${id} took effect ${count} times`);
  }
  world.operations.forEach((state, number) => {
    if (state.type === "done" && counts.get(number + 1) !== 1) {
      throw new Error(`request ${number + 1} was acknowledged without effect`);
    }
  });
}

function ownsRange({ start: from, end }: HashRange, range: HashRange): boolean {
  return from <= range.start && end >= range.end;
}

export function checkEnd(scenario: Scenario, world: World): void {
  const expected = expectedValues(world);
  const context = `after ${world.trace.join(", ")}`;
  world.operations.forEach(({ type }, number) => {
    if (type !== "done" && type !== "givenUp") throw new Error(`${number} is ${type} ${context}`);
  });
  const keys = new Set([...scenario.present, ...scenario.operations.map(({ key }) => key)]);
  for (const key of keys) {
    const values = world.groups.map((group) => group.get(key)).filter((value) => value);
    if (values.length > 1) throw new Error(`${key} has two values ${context}`);
    if (JSON.stringify(values[0]) !== JSON.stringify(expected.get(key))) {
      throw new Error(`${key} is ${JSON.stringify(values[0])} ${context}`);
    }
  }
  const statistics = world.groups.map((group) => group.status());
  const total = statistics.reduce((sum, { keys: count }) => sum + count, 0);
  if (total !== expected.size) throw new Error(`${total} keys are counted ${context}`);
  const size = statistics.reduce((sum, { size: part }) => sum + part, 0);
  const expectedSize = [...expected.values()].reduce((sum, list) => sum + list.length, 0);
  if (size !== expectedSize) throw new Error(`a size of ${size} is counted ${context}`);
  checkReplay(world, context);
}

/** Checks that replaying the log from any snapshot of the run produces the same state. */
function checkReplay(world: World, context: string): void {
  for (const { at, length, make } of world.snapshots) {
    const replica = make();
    const group = world.groups[at];
    replica.catchUp(group);
    if (replica.digest() !== group.digest()) {
      throw new Error(`group ${at} replayed from entry ${length} differs ${context}`);
    }
  }
}
