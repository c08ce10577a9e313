/** Mutation tests: the simulation of puts must notice if one of the host's guards is gone. */
import { type CachedKey, ValueLoader } from "../../ts/shard/cache/cached-key.ts";
import type { Committed } from "../../ts/shard/cache/committed.ts";
import { KeyQueues } from "../../ts/shard/leader/write/key-queues.ts";
import { PutGate } from "../../ts/shard/leader/write/put-gate.ts";
import { detects, type InjectedBug } from "./bug-seeds.ts";
import { patch, together } from "./patch.ts";
import { simulatePuts } from "./puts/puts.ts";

const STALE = /saw \d+ after \d+/;

function keepLoads(real: KeyQueues["invalidate"]) {
  return function invalidate(this: { overtakenLoads: Set<CachedKey> }, key: CachedKey) {
    real.call(this, key);
    this.overtakenLoads.clear();
  };
}

function adoptVersion(real: ValueLoader["found"]) {
  return function found(this: ValueLoader, key: CachedKey, committed: Committed) {
    real.call(this, key, committed);
    key.version = committed.version;
  };
}

/** Pauses only for `excludes`. */
function ignoreConflicts(real: PutGate["excludes"]) {
  const { pause } = PutGate.prototype;
  return function excludes(this: PutGate, then?: () => void) {
    pause.call(this);
    return real.call(this, then);
  };
}

const BUGS: readonly InjectedBug[] = [
  {
    name: "the leader keeps a cached value that a put has replaced",
    inject: () => patch(KeyQueues.prototype, "invalidate", () => () => undefined),
    violation: /(saw|began with) \d+ after \d+/,
  },
  {
    name: "the leader caches a loaded value that a put has overtaken",
    inject: () => patch(KeyQueues.prototype, "invalidate", keepLoads),
    violation: /a command on \w+ began with/,
  },
  {
    name: "a batch takes the version of a value that it reloads after a put",
    inject: () => patch(ValueLoader.prototype, "found", adoptVersion),
    violation: STALE,
  },
  {
    name: "puts do not pause for a command that has to run again",
    inject: () =>
      together([
        patch(PutGate.prototype, "excludes", ignoreConflicts),
        patch(PutGate.prototype, "pause", () => () => undefined),
      ]),
    violation: /a command on \w+ starved/,
  },
  {
    name: "a transaction does not wait for puts",
    inject: () => patch(PutGate.prototype, "excludes", () => () => true),
    violation: /a transaction on \w+ (starved|saw)/,
  },
];

detects(BUGS, (seed) => simulatePuts(seed));
