/** Other methods in place of the product's, for a while. */
import { Crowd } from "../../ts/leader/crowd.ts";
import { CROWD_ENTRIES_MAX } from "../../ts/limits.ts";

type Methods = Record<string, (...rest: never[]) => unknown>;

/** Replaces a method; the function that comes back puts the real one in its place again. */
export function patch(owner: object, name: string, patched: (real: never) => unknown): () => void {
  const methods = owner as Methods;
  const real = methods[name];
  if (real === undefined) throw new Error(`there is no ${name} any more`);
  methods[name] = patched(real as never) as never;
  return () => {
    methods[name] = real;
  };
}

/** Has each entry count as a crowd, so that a few shards wait for their turns as hundreds do. */
export function crowdEntries(): () => void {
  const often = (real: (round: number) => unknown) =>
    function (this: Crowd, round: number) {
      return Array.from({ length: CROWD_ENTRIES_MAX }, () => real.call(this, round))[0];
    };
  const patches = ["wrote", "arrived"].map((name) => patch(Crowd.prototype, name, often));
  return () => {
    for (const takeBack of patches) takeBack();
  };
}
