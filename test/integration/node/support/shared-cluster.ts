/** One test cluster for the tests of a file, because starting it takes longer than most tests. */
import { afterAll, beforeEach } from "vitest";
import { createTestCluster, type TestCluster } from "../../../../ts/tools/testing/index.ts";

/** What a cluster cannot forget. */
const DISTURBANCES = ["kill", "restart", "addNode", "partition", "block", "advanceTime"] as const;

/**
 * Calls `setUp` before each test, with three nodes and a keyspace name that no test has used. The
 * cluster is replaced after a test that fails, injects a fault or moves the clock.
 */
export function onSharedCluster(setUp: (cluster: TestCluster, name: string) => unknown): void {
  let cluster: TestCluster | undefined;
  let isDisturbed = false;
  let tests = 0;

  async function start(): Promise<TestCluster> {
    const started = await createTestCluster({ nodes: 3 });
    for (const method of DISTURBANCES) {
      const real = started[method];
      Reflect.set(started, method, (...args: unknown[]) => {
        isDisturbed = true;
        return Reflect.apply(real, started, args);
      });
    }
    isDisturbed = false;
    return started;
  }

  beforeEach(async ({ onTestFailed }) => {
    if (cluster === undefined || isDisturbed || cluster.nodes.some(({ running }) => !running)) {
      await cluster?.close();
      cluster = await start();
    }
    onTestFailed(() => {
      isDisturbed = true;
    });
    await setUp(cluster, `test-${++tests}`);
  });
  afterAll(() => cluster?.close());
}
