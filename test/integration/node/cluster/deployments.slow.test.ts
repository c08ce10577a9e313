/** Deployments that change a keyspace's code, or restart nodes. */
import { expect, it } from "vitest";
import { defineValue, type RaftKVNode, type ValuePerKey } from "../../../../ts/index.ts";
import { fingerprintOf } from "../../../../ts/node/models/fingerprint.ts";
import { waitForView } from "../../dashboard/support/stream.ts";
import { freeAddresses, QUICK_CLUSTER } from "../support/cluster.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";

const values: ValuePerKey<number, string, number, null, null, number> = {
  command: (_previous, _size, _key, value) => [null, 1, value, 1],
  query: (value) => [value, 1],
};

function start(seeds: string[], listen = "127.0.0.1:0", dataDir = ":memory:") {
  const times = { heartbeatInterval: 250, electionTimeout: 1_000 };
  return openNode({ ...QUICK_CLUSTER, ...times, listen, seeds, dataDir });
}

function open({ kv }: RaftKVNode, module = values) {
  return kv.openKeyspace("values", module, null, { maxShards: 1 });
}

function replicated({ fleet }: RaftKVNode) {
  return eventually("three voters in every group", async () =>
    (await fleet.admin.groups()).every(
      ({ members, state }) => members.length === 3 && state === "ok",
    ),
  );
}

function ready({ fleet }: RaftKVNode) {
  return eventually("readiness", async () => (await fleet.readiness()).ready);
}

it("status warns until all nodes run the same code for a keyspace", async () => {
  const seeds = await freeAddresses(1);
  const [first, second] = await Promise.all([start(seeds, seeds[0]), start(seeds)]);
  await open(first);
  await open(second, { ...values, query: (value) => [-value, 1] });
  const warning = /different code for keyspace values/;
  const { problems, warnings } = await first.fleet.admin.status();
  expect(warnings.join()).toMatch(warning);
  expect(problems.join()).not.toMatch(warning);
  const series = `keyspace_code_info{keyspace="values",fingerprint="${fingerprintOf(values)}"} 1`;
  expect(await first.metrics()).toContain(series);
  expect(await second.metrics()).not.toContain(series);
  const { address } = await first.fleet.dashboard({ port: 0 });
  await waitForView(address, (view) => warning.test(`${view.warnings}`));
  await second.kv.bindKeyspace("values", { ...values }, null);
  expect((await first.fleet.admin.status()).warnings.join()).not.toMatch(warning);
});

it("the fingerprint covers the functions of defineValue, in any order", () => {
  const of = (queries: Record<string, typeof values.query>) =>
    fingerprintOf(defineValue({ commands: { set: values.command }, queries }));
  const [get, zero] = [values.query, () => [0, 1] as const];
  expect(of({ get, zero })).toBe(of({ zero, get }));
  expect(of({ get })).not.toBe(of({ get: zero }));
});

it("the fingerprint of a built-in module ignores how it was bundled", () => {
  const builtIn = { ...values, kind: "store", builtInVersion: 1 };
  const rebundled: typeof builtIn = { ...builtIn, query: (renamed) => [renamed, 1] };
  expect(fingerprintOf(rebundled)).toBe(fingerprintOf(builtIn));
  expect(fingerprintOf({ ...builtIn, builtInVersion: 2 })).not.toBe(fingerprintOf(builtIn));
  expect(fingerprintOf({ ...builtIn, kind: "locks" })).not.toBe(fingerprintOf(builtIn));
});

it("readiness waits for the keyspaces of the previous run, and for no others", async () => {
  const seeds = await freeAddresses(3);
  const directories = seeds.map(() => scratchDirectory());
  const run = (at: number) => start(seeds, seeds[at], directories[at]);
  const [first, second, withoutCode] = await Promise.all([run(0), run(1), run(2)]);
  await Promise.all([open(first), open(second)]);
  await replicated(first);
  await withoutCode.close();
  const stillWithout = await run(2);
  expect((await stillWithout.fleet.readiness()).reasons.join()).not.toContain("reopened");
  await ready(stillWithout);

  await second.close();
  const restarted = await run(1);
  expect((await restarted.fleet.readiness()).reasons.join()).toContain("reopened keyspace values");
  await open(restarted);
  await ready(restarted);
});
