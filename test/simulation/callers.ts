/** The clients of all nodes: each counts and asks for keys by chance, until it is to be quiet. */
import type { CallOptions } from "../../ts/index.ts";
import type { Alarms } from "./alarms.ts";
import type { Calls, IdKeyspace } from "./calls.ts";
import type { Lives } from "./lives.ts";
import type { RunOptions } from "./summary.ts";
import type { Sweeps } from "./sweeps.ts";
import type { Owner, VirtualTime } from "./virtual-time.ts";
import type { Place, Whims } from "./whims.ts";

/** How many commands fail where engines keep the shards. */
const FAILED = 0.05;
/** How many have a time limit or a signal. */
const WITH_OPTIONS = 0.2;
export const OWN_TIMEOUT = 700;

/** A node, as its callers have it. */
export interface CallingNode extends Place {
  readonly process: string;
}

/** What callers use. */
interface Surroundings {
  readonly time: VirtualTime;
  readonly calls: Calls;
  readonly lives: Lives;
  readonly alarms: Alarms;
  readonly sweeps: Sweeps;
  readonly whims: Whims;
  readonly nodes: readonly CallingNode[];
  readonly keys: readonly string[];
  readonly options: RunOptions;
}

export class Callers {
  /** False once all is to come to rest. */
  goOn = true;
  private readonly world: Surroundings;

  constructor(world: Surroundings) {
    this.world = world;
  }

  /** Starts the callers of a node that was just started. */
  start(node: CallingNode): void {
    const count = this.world.options.callersPerNode ?? 3;
    for (let at = 0; at < count; at++) void this.world.time.as(node.owner, () => this.caller(node));
  }

  private async caller(node: CallingNode): Promise<void> {
    const { time, calls, lives, alarms, sweeps, whims, nodes, keys } = this.world;
    const isKept = this.world.options.isKept ?? false;
    const { owner } = node;
    while (this.goOn) {
      const { keyspace, process } = node;
      await time.pause(owner, time.between(1, 60));
      if (keyspace === undefined) continue;
      if (isKept && time.chance(0.15)) await lives.call(keyspace);
      if (isKept && time.chance(0.05)) await alarms.call(keyspace);
      if (isKept && time.chance(0.03)) await sweeps.call(keyspace, owner);
      if (isKept && time.chance(0.3)) void whims.call({ ...node }, { ...time.pick(nodes)! });
      const key = time.pick(keys)!;
      if (time.chance(0.3)) await calls.query(keyspace, key);
      else {
        const sent: Promise<void>[] = [];
        for (let left = time.pick([1, 1, 2, 4])!; left > 0; left--) {
          const options = this.options(owner);
          // Those of one tick share an entry, whatever becomes of each key.
          const other = time.chance(0.3) ? time.pick(keys)! : key;
          const fails = isKept && time.chance(FAILED);
          sent.push(calls.command(keyspace, process, other, options, { isKept, fails }));
          if (time.chance(0.3)) await time.pause(owner, time.between(0, 5));
        }
        await Promise.all(sent);
        if (time.chance(0.3)) this.askElsewhere(key);
        this.repeatElsewhere();
      }
    }
  }

  /** Some callers have a time limit of their own, and some give their commands up: at once, or while these are under way. */
  private options(owner: Owner): CallOptions | undefined {
    const { time } = this.world;
    if (!time.chance(WITH_OPTIONS)) return undefined;
    if (time.chance(0.5)) return { timeout: OWN_TIMEOUT };
    const caller = new AbortController();
    time.schedule(owner, time.pick([0, 1, 5, 50])! * time.between(0, 1), () => caller.abort());
    return { signal: caller.signal };
  }

  /** Somebody on another node asks for what was acknowledged just now. */
  private askElsewhere(key: string): void {
    const { time, nodes, calls } = this.world;
    const { keyspace, owner } = time.pick(nodes)!;
    if (keyspace === undefined) return;
    const query = () => calls.query(keyspace, key).catch(() => undefined);
    void time.as(owner, query);
  }

  /** Somebody on any node repeats a command with an id, whatever became of it. */
  private repeatElsewhere(): void {
    const { time, nodes, calls } = this.world;
    const { keyspace, owner } = time.pick(nodes)!;
    const call = keyspace === undefined ? undefined : calls.toRepeat.shift();
    if (call === undefined) return;
    void time.as(owner, () => calls.repeat(keyspace as IdKeyspace, call));
  }
}
