/** Survivors of a lost majority that do not know of each other: one has taken the other's place. */
import { expect, it } from "vitest";
import type { RaftKVNode } from "../../../ts/index.ts";
import { coreOf } from "../support/checksums.ts";
import { freeAddresses, QUICK_CLUSTER } from "../support/cluster.ts";
import { expectCode } from "../support/errors.ts";
import { newNode, scratchDirectory } from "../support/nodes.ts";
import { addGroups, inPlace, sumModule } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

const [FORMER, HEIR] = [2, 3];

/** Of three nodes, which are the seeds, one ends at the sum 1. Its heir has the sum 2 when the other two are lost. */
async function disaster() {
  const addresses = await freeAddresses(4);
  const directories = addresses.map(() => scratchDirectory());
  const start = (at: number, seeds = [0, 1, FORMER]) => {
    const node = newNode({
      ...QUICK_CLUSTER,
      listen: addresses[at],
      dataDir: directories[at],
      seeds: addresses.filter((_, seed) => seeds.includes(seed)),
      nodePurgeFailureTimeWindow: 1_000,
      logger: null,
    });
    const active = node.fleet
      .bindGroupModule("sum", sumModule)
      .then(() => node.fleet.activate(`zone ${at}`));
    active.catch(() => {});
    return { node, active };
  };
  const started = async (at: number, seeds?: number[]) => {
    const { node, active } = start(at, seeds);
    await active;
    return node;
  };
  const [one, two, former] = await Promise.all([started(0), started(1), started(FORMER)]);
  await addGroups([one, two, former], ["sum"]);
  await inPlace([one, two, former]);
  await add(former, 1);
  await former.close();
  const heir = await started(HEIR);
  await inPlace([one, two, heir]);
  await add(heir, 2);
  const lostNodes = await Promise.all([one, two].map(({ fleet }) => fleet.nodeName()));
  await Promise.all([one.close(), two.close()]);
  const recover = ({ fleet }: RaftKVNode) =>
    eventually("an open directory", () =>
      fleet.recoverGroups({ lostNodes, acceptDataLoss: true }).catch((error) => {
        if (error.code !== "NOT_ACTIVE") throw error;
      }),
    );
  const isListening = (at: number) =>
    eventually("an answer", () =>
      coreOf(heir)
        .calls.callAddress(addresses[at] ?? "", { type: "status" }, 1_000)
        .catch(() => {}),
    );
  return { heir, start, started, recover, isListening };
}

async function add({ fleet }: RaftKVNode, sum: number): Promise<void> {
  expect(await fleet.command("sum", "add")).toBe(sum);
  await eventually("its replica", async () => (await fleet.queryNonLeader("sum", "get")) === sum);
}

it.each(["former", "heir"])(
  "nothing is lost and both serve, where the %s is asked",
  async (asked) => {
    const { heir, start, recover, isListening } = await disaster();
    const { node, active } = start(FORMER);
    if (asked === "heir") await isListening(FORMER);
    await recover(asked === "heir" ? heir : node);
    await active;
    await inPlace([node, heir]);
    await add(node, 3);
  },
);

it("the former comes back afterwards", async () => {
  const { heir, started, recover } = await disaster();
  await recover(heir);
  const former = await started(FORMER, [HEIR]);
  await inPlace([former, heir]);
  await add(former, 3);
});

it("an heir that was down meanwhile is refused, and keeps what it has", async () => {
  const { heir, start, recover } = await disaster();
  await heir.close();
  const { node: former, active } = start(FORMER);
  await recover(former);
  await active;
  const late = start(HEIR);
  const { message } = await expectCode(() => late.active, "CLUSTER_MISMATCH");
  expect(message).toContain("a recovery went on without");
  expect(await former.fleet.query("sum", "get")).toBe(1);
  await Promise.all([late.node.close(), former.close()]);
  const alone = start(HEIR);
  await recover(alone.node);
  await alone.active;
  await add(alone.node, 3);
});
