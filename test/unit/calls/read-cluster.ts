import { encodeValue } from "../../../ts/base/codec/value.ts";
import { type CallSettings, DEFAULT_CALL } from "../../../ts/calls/call.ts";
import { resultValue } from "../../../ts/replica/host/replica.ts";
import { DataMachine } from "../../../ts/replica/machine/data-machine.ts";
import { Refusal } from "../../../ts/replica/machine/machine.ts";
import { Network, type Node } from "./network.ts";

export const GROUP = 9;
export const STALE: CallSettings = { ...DEFAULT_CALL, consistency: "stale" };

export const module = {
  init: () => ({ value: "first" }),
  command: (_state: { value: string }, arg: unknown): [unknown, { value: string }] => [
    null,
    { value: String(arg) },
  ],
  query(state: { value: string }, arg: unknown): unknown {
    if (arg === "fail") throw new Error("no");
    return arg === "object" ? { state, list: [undefined] } : state.value;
  },
};

/** Nodes 2 and 3 have replicas; node 1 has none. Node 3 leads and has the newer state. */
export function cluster() {
  const network = new Network([1, 2, 3]);
  network.members.set(GROUP, [2, 3]);
  for (const id of [2, 3]) {
    const node = network.node(id);
    node.attach(GROUP, () => new DataMachine(module));
    node.apply(GROUP, { argument: "old" });
    node.follow(GROUP, 3);
  }
  network.node(3).apply(GROUP, { argument: "new" });
  network.node(3).lease(GROUP, true);
  const [one, two, three] = [1, 2, 3].map((id) => network.node(id)) as [Node, Node, Node];
  return { network, one, two, three };
}

export async function read(
  node: Node,
  argument: unknown = "value",
  call: CallSettings = DEFAULT_CALL,
) {
  const result = await node.reads.read(GROUP, encodeValue(argument), call, { group: "g" });
  return result instanceof Refusal ? result : resultValue(result);
}
