/** Mutation tests: the simulation must detect each injected bug. */
import { detects } from "./bug-seeds.ts";
import { KNOWN_BUGS } from "./known-bugs.ts";
import { simulate } from "./simulation.ts";

detects(KNOWN_BUGS, (seed, { tasks = [], duration }) =>
  simulate(seed, { tasks, ...(duration && { duration }) }),
);

detects(
  [
    {
      name: "later commands overtake rejected ones",
      inject: () => () => {},
      violation: /overtook/,
    },
  ],
  (seed) => simulate(seed, { keepsOrder: false, tasks: [] }),
);
