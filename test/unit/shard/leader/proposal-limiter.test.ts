/** The node-wide limit on unapplied entries. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { scheduler } from "../../../../ts/base/flow/scheduler.ts";
import {
  GROUP_COMMIT_MUTATIONS_MIN,
  GROUP_COMMIT_WAIT_MS,
  PROPOSAL_WINDOW_MS,
  PROPOSALS_IN_FLIGHT_MAX,
  ProposalLimiter,
  type Proposer,
} from "../../../../ts/shard/leader/write/proposals.ts";

beforeEach(() => void vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] }));
afterEach(() => void vi.useRealTimers());

/** Has `count` shards try to propose; blocked ones try twice. `wrote` lists the proposals. */
function saturate(count: number) {
  const limiter = new ProposalLimiter();
  const wrote: { readonly shard: number; readonly round: number }[] = [];
  const ask = (member: Proposer) => limiter.admits(member) && member.write();
  const members = Array.from({ length: count }, (_, shard) => ({
    isQueued: false,
    write: () => void wrote.push({ shard, round: limiter.proposed() }),
  }));
  for (const member of members) ask(member);
  for (const member of members.slice(PROPOSALS_IN_FLIGHT_MAX)) ask(member);
  const later = () =>
    wrote.slice(PROPOSALS_IN_FLIGHT_MAX).map(({ shard }) => shard - PROPOSALS_IN_FLIGHT_MAX);
  return { limiter, wrote, later };
}

it("each applied entry admits one waiting shard, in FIFO order", async () => {
  const { limiter, wrote, later } = saturate(PROPOSALS_IN_FLIGHT_MAX + 3);
  expect(wrote).toHaveLength(PROPOSALS_IN_FLIGHT_MAX);
  for (const { round } of wrote.slice(0, 2)) limiter.completed(round);
  // The free capacity is reserved for the waiting shards.
  expect(limiter.admits({ isQueued: false, write: () => undefined })).toBe(false);
  await vi.advanceTimersByTimeAsync(0);
  expect(later()).toEqual([0, 1]);
});

it("entries that are never applied stop counting towards the limit", async () => {
  const { wrote } = saturate(2.5 * PROPOSALS_IN_FLIGHT_MAX);
  await vi.advanceTimersByTimeAsync(PROPOSAL_WINDOW_MS);
  expect(wrote).toHaveLength(2 * PROPOSALS_IN_FLIGHT_MAX);
  await vi.advanceTimersByTimeAsync(PROPOSAL_WINDOW_MS);
  expect(wrote).toHaveLength(2.5 * PROPOSALS_IN_FLIGHT_MAX);
  expect(vi.getTimerCount()).toBe(0);
});

it("an entry that has stopped counting does not free its slot twice", async () => {
  const { limiter, wrote } = saturate(3 * PROPOSALS_IN_FLIGHT_MAX);
  await vi.advanceTimersByTimeAsync(PROPOSAL_WINDOW_MS);
  for (const { round } of wrote.slice(0, PROPOSALS_IN_FLIGHT_MAX)) limiter.completed(round);
  await vi.advanceTimersByTimeAsync(0);
  expect(wrote).toHaveLength(2 * PROPOSALS_IN_FLIGHT_MAX);
});

/** Has two shards linger while an entry with `mutations` is in flight. */
function lingerAfter(mutations: number, isReplicated: boolean) {
  const limiter = new ProposalLimiter();
  const round = limiter.proposed(mutations);
  const written: string[] = [];
  const linger = (name: string) =>
    limiter.linger({ isQueued: false, write: () => void written.push(name) }, () => isReplicated);
  expect([linger("a"), linger("b")]).toEqual([true, true]);
  return { limiter, round, written, linger };
}

it("replicated shards propose together once the entries in flight are applied", async () => {
  const { limiter, round, written, linger } = lingerAfter(GROUP_COMMIT_MUTATIONS_MIN, true);
  await scheduler.turnEnd();
  expect(written).toEqual([]);
  limiter.completed(round);
  expect(linger("of the answered callers")).toBe(true);
  await scheduler.turnEnd();
  expect(written).toEqual(["a", "b", "of the answered callers"]);
  expect(vi.getTimerCount()).toBe(0);
  expect(linger("later")).toBe(false);
});

it("an entry that is never applied delays a group commit only once", async () => {
  const { written, linger } = lingerAfter(GROUP_COMMIT_MUTATIONS_MIN, true);
  await vi.advanceTimersByTimeAsync(GROUP_COMMIT_WAIT_MS);
  await scheduler.turnEnd();
  expect(written).toEqual(["a", "b"]);
  expect(linger("later")).toBe(false);
});

it.each([
  ["under a light load", GROUP_COMMIT_MUTATIONS_MIN - 1, true],
  ["without other replicas", GROUP_COMMIT_MUTATIONS_MIN, false],
])("%s, shards wait only for the end of the turn", async (_, mutations, isReplicated) => {
  const { written } = lingerAfter(mutations, isReplicated);
  await scheduler.turnEnd();
  expect(written).toEqual(["a", "b"]);
});
