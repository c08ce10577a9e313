import { defineConfig, type TestProjectInlineConfiguration } from "vitest/config";
import { BaseSequencer, type TestSpecification } from "vitest/node";
import { bundleTests } from "./scripts/bundled-tests.mjs";
import { PROCESSES_MAX } from "./scripts/processes.mjs";

const { plugin, pure } = await bundleTests();

/** Only meant to catch hangs. The longest tests take five minutes on a busy machine. */
const HANGS_AFTER_MS = 600_000;
/** vitest's default of one second is too short on a busy machine. */
const POLLS_FOR_MS = 60_000;

/** A chaos run keeps several processes busy, and its bounds on progress fail if they starve each other. */
const CHAOS = "test/chaos/*.{slow,long}.test.ts";
const CHAOS_PROCESSES = 4;

/** Runs isolated files first, because shared workers are not kept alive while they wait. */
class SharedLast extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files);
    const isAlone = (file: TestSpecification) => file.project.config.isolate;
    return [...sorted.filter(isAlone), ...sorted.filter((file) => !isAlone(file))];
  }
}

const { RAFT_KV_TEST_LONG: isLong, RAFT_KV_TEST_SUITE: suite } = process.env;
/** Tests that take minutes or need further programs run only on request. */
const SKIPPED = [
  ...(isLong ? [] : ["**/*.long.test.ts"]),
  ...(suite === "regular" ? ["**/*.slow.test.ts"] : []),
  ...(suite === "slow" ? ["**/!(*.slow).test.ts"] : []),
];

function project(test: TestProjectInlineConfiguration["test"]): TestProjectInlineConfiguration {
  return {
    // Otherwise vitest evaluates this file, and so bundles the tests, again for each project.
    extends: false,
    plugins: [plugin],
    test: {
      // A native addon is loaded per process: forks, never worker threads.
      pool: "forks",
      maxWorkers: PROCESSES_MAX,
      testTimeout: HANGS_AFTER_MS,
      hookTimeout: HANGS_AFTER_MS,
      setupFiles: [
        "test/compile-cache.ts",
        "test/property-seed.ts",
        "test/timer-warnings.ts",
        ...(process.env.RAFT_KV_TEST_STALLS ? ["test/stalls.ts"] : []),
      ],
      expect: { poll: { timeout: POLLS_FOR_MS } },
      server: { deps: { external: [/[\\/]target[\\/]tests-/] } },
      ...test,
    },
  };
}

export default defineConfig({
  test: {
    sequence: { sequencer: SharedLast },
    projects: [
      project({
        name: "alone",
        include: ["test/**/*.test.ts"],
        exclude: [...pure, CHAOS, ...SKIPPED],
      }),
      project({
        name: "chaos",
        include: [CHAOS],
        exclude: SKIPPED,
        maxWorkers: Math.ceil(PROCESSES_MAX / CHAOS_PROCESSES),
        sequence: { groupOrder: 1 },
      }),
      project({ name: "shared", include: pure, exclude: SKIPPED, isolate: false }),
    ],
  },
});
