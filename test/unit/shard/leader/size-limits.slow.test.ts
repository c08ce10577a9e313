/** Size limits apply to each call, not to the batch that contains it. */
import { expect, it } from "vitest";
import { ANSWER_BYTES_MAX, MUTATION_BYTES_MAX } from "../../../../ts/base/limits.ts";
import type { LeaderHook, RaftKVFunctions, RaftKVNode, ValuePerKey } from "../../../../ts/index.ts";
import { newClient } from "../../../integration/clients/members.ts";
import { startCluster } from "../../../integration/node/support/cluster.ts";
import { expectCode } from "../../../integration/node/support/errors.ts";
import { openNode } from "../../../integration/node/support/nodes.ts";

const KIB = 1024;
const PATIENT = { timeout: 20_000 };

interface Count {
  readonly count: number;
  readonly ballast: Uint8Array;
}

/** Padding for the stored value (`keep`), the result (`give`) and the argument (`bring`). */
interface Sizes {
  readonly keep?: number;
  readonly give?: number;
  readonly bring?: Uint8Array;
}

let runs = 0;
const counts: ValuePerKey<Count, number, Sizes, Count, number, Count> = {
  command(before, _size, _key, { keep = 0, give = 0 }) {
    runs++;
    const count = (before?.count ?? 0) + 1;
    const [given, kept] = [give, keep].map((bytes) => ({ count, ballast: new Uint8Array(bytes) }));
    return [given as Count, 1, kept, 1];
  },
  query: ({ count }, _size, _key, bytes) => [{ count, ballast: new Uint8Array(bytes) }, 1],
};

function openCounts(
  { kv }: { kv: RaftKVFunctions },
  hook: LeaderHook<Count, number, Sizes, Count, number, Count> | null = null,
) {
  return kv.openKeyspace("counts", counts, hook, { maxShards: 1 });
}

/** Makes concurrent calls and returns their counts or error codes. */
function atOnce(length: number, call: (at: number) => Promise<Count | undefined>) {
  const outcome = (at: number) =>
    call(at).then(
      (result) => result?.count,
      ({ code }) => code,
    );
  return Promise.all(Array.from({ length }, (_, at) => outcome(at)));
}

function upTo(length: number): number[] {
  return Array.from({ length }, (_, at) => at + 1);
}

it("each command runs once even if the combined results exceed the entry limit", async () => {
  const keyspace = await openCounts(await openNode());
  runs = 0;
  expect(await atOnce(200, () => keyspace.command(0, { give: 256 * KIB }))).toEqual(upTo(200));
  expect(runs).toBe(200);
});

it.each([
  ["values", { keep: 256 * KIB }],
  ["arguments", { bring: new Uint8Array(256 * KIB) }],
])(
  "each command runs once even if the combined %s for the hook exceed the entry limit",
  async (_what, sizes) => {
    let delivered = 0;
    const hook = { onCommandCommitted: () => void delivered++ };
    const keyspace = await openCounts(await openNode(), hook);
    runs = 0;
    expect(await atOnce(200, () => keyspace.command(0, sizes))).toEqual(upTo(200));
    expect([runs, delivered]).toEqual([200, 200]);
  },
);

it("only the oversized commands in a batch fail", async () => {
  const keyspace = await openCounts(await openNode());
  const sizes: Record<number, Sizes> = {
    40: { give: MUTATION_BYTES_MAX },
    99: { keep: MUTATION_BYTES_MAX },
  };
  const outcomes = await atOnce(100, (at) => keyspace.command(0, sizes[at] ?? {}, PATIENT));
  const counted = upTo(98);
  const failed = "COMMAND_FAILED";
  expect(outcomes).toEqual([...counted.slice(0, 40), failed, ...counted.slice(40), failed]);
  expect((await keyspace.query(0, 0))?.count).toBe(98);
});

it("a bulk command skips a key whose new value is too large", async () => {
  const node = await openNode({ logger: null });
  const keyspace = await openCounts(node);
  await keyspace.command(0, {});
  await expect(keyspace.commandOnAllKeys({ keep: MUTATION_BYTES_MAX })).rejects.toMatchObject({
    changed: 0,
    failures: [{ key: 0, message: expect.stringContaining("the limit is") }],
  });
  expect((await keyspace.query(0, 0))?.count).toBe(1);
});

it("remote calls succeed even if their combined results exceed the message limit", async () => {
  // A new leader would run the commands in flight again, so there is only one member.
  const { nodes, addresses } = await startCluster(1);
  const [leader] = nodes as [RaftKVNode];
  await leader.kv.init();
  await openCounts(leader);
  const keyspace = await openCounts(await newClient(addresses));
  const once = { ...PATIENT, retry: 0 };
  runs = 0;
  const commanded = atOnce(250, (at) => keyspace.command(at % 2, { give: 300 * KIB }, once));
  expect(await commanded).toEqual(upTo(125).flatMap((count) => [count, count]));
  expect(runs).toBe(250);
  const asked = atOnce(250, (at) => keyspace.query(at % 2, 300 * KIB, once));
  expect(await asked).toEqual(new Array(250).fill(125));
  await expectCode(() => keyspace.query(0, ANSWER_BYTES_MAX, once), "QUERY_FAILED");
  const long = new Uint8Array(ANSWER_BYTES_MAX) as never;
  await expectCode(() => keyspace.query(0, long, once), "INVALID_ARGUMENT");
});
