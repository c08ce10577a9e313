/** The public API that parts are built on. `index.ts` exports it together with the store. */
export type { AdminFunctions } from "./admin/admin.ts";
export type { KeysOptions } from "./admin/data.ts";
export type { AdminSettings } from "./admin/http/settings.ts";
export type { DrainOptions } from "./admin/maintenance.ts";
export type * from "./admin/types.ts";
export { connect, type RaftKVClient } from "./api/client.ts";
export type { Keyspace } from "./api/keyspace.ts";
export { configure, createNode, RaftFleet, RaftKV, type RaftKVNode } from "./api/node.ts";
export type {
  RaftFleetFunctions,
  RunningAdminServer,
  RunningDashboard,
} from "./api/raft-fleet.ts";
export type { GivenModule, Policy, RaftKVFunctions } from "./api/raft-kv.ts";
export type {
  AtomicOperation,
  CallResult,
  CallTypes,
  Transaction,
  TransactionKeyspace,
} from "./api/transactions.ts";
export type * from "./backup/types.ts";
export type { GroupWithoutLeader, MemberState } from "./cluster/groups/group-survey.ts";
export type { Key, KeyRefusal } from "./codec/key.ts";
export { copyValue } from "./codec/value.ts";
export type { Durability, GroupDurability } from "./durability.ts";
export {
  type BudgetName,
  type ErrorAction,
  type ErrorCode,
  type ErrorDetails,
  type Outcome,
  RaftKVError,
} from "./errors.ts";
export type { Change, Watch } from "./feeds/watch.ts";
export type {
  IndexProgress,
  RaftKVEventEmitter,
  RaftKVEvents,
  ReplicaDivergence,
  ShardMove,
} from "./logging/events.ts";
export type { DataHook, DataModule } from "./machine/data-module.ts";
export type { Expiry } from "./module/expiry.ts";
export type {
  CommandContext,
  CommandOutcome,
  LeaderHook,
  PlainModule,
  QueryOutcome,
  ValuePerKey,
} from "./module/module.ts";
export type { Secrets } from "./native/secret.ts";
export type { DelayCloseOptions } from "./node/close-delays.ts";
export type { MetricsOptions } from "./node/node-metrics.ts";
export type { Readiness } from "./node/readiness.ts";
export type { CallTrace } from "./node/traces.ts";
export type { AdminOptions, DashboardOptions } from "./options/admin-options.ts";
export type { CallOptions, CommandOptions, TransactionOptions } from "./options/call-options.ts";
export type { ClientOptions } from "./options/client-options.ts";
export {
  type ArgumentOf,
  type CalledAs,
  type CommandFunction,
  defineValue,
  type ExactCall,
  type ExactEntries,
  type ExactList,
  type NamedCall,
  type QueryFunction,
  type RetOf,
} from "./options/define-value.ts";
export type { ListEntry, ListOptions, ListPage } from "./options/list-options.ts";
export type { Logger, LogLevel } from "./options/logger.ts";
export type { NodeOptions, NodeSettings } from "./options/node-options.ts";
export type { GroupConfig, GroupOptions, RaftOptions } from "./options/raft-options.ts";
export type { TlsOptions, TlsSettings } from "./options/tls.ts";
export type { WaitOptions } from "./options/wait-options.ts";
export type { WatchOptions } from "./options/watch-options.ts";
export {
  SplitMergePolicy,
  type SplitMergePolicyFields,
  type SplitMergePolicyInput,
} from "./policy.ts";
export type { SchedulesOptions } from "./schedules/options.ts";
export type { ScheduledRun, ScheduledWork } from "./schedules/runner.ts";
export type { Schedules } from "./schedules/schedules.ts";
export type {
  EndedRunStanding,
  RunStanding,
  ScheduleStanding,
} from "./schedules/status.ts";
export type { CronTiming, EveryTiming, Timing } from "./schedules/timing.ts";
