/** Gives every property test the run's seed, unless the test sets its own. */
import * as fc from "fast-check";
import { SEED } from "../scripts/seed.mjs";

fc.configureGlobal({ seed: SEED });
