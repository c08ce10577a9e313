/** `raft-kv/testing`: tools for testing applications, independent of any test runner. */
export { type AppOf, createTestCluster, type TestCluster } from "./cluster/cluster.ts";
export type { NodeWith, Release, TestNode } from "./cluster/node.ts";
export type { TestClusterOptions } from "./cluster/options.ts";
export type { Look } from "./cluster/waiting.ts";
export { assertValuePerKey, checkValuePerKey } from "./module/check.ts";
export type { Examples, ModuleExamples } from "./module/examples.ts";
export type {
  ModuleProblem,
  ModuleProblemKind,
  ModuleRefusal,
  ModuleReport,
} from "./module/report.ts";
