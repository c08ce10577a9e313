/** State machines that keep their state in a native shard. */
import type { StateMachine } from "../../replica/machine/machine.ts";
import { NativeMachine } from "../../replica/machine/native-machine.ts";
import { NativeShard } from "./native-shard.ts";

/** A machine that gives a shard another interface, as an application's consensus group does. */
export abstract class ShardWrapper extends NativeMachine {
  abstract readonly shard: NativeShard;
}

/** The shard that a machine is or wraps, if any. */
export function nativeShardOf(machine: StateMachine | undefined): NativeShard | undefined {
  if (machine instanceof ShardWrapper) return machine.shard;
  return machine instanceof NativeShard ? machine : undefined;
}
