/** The public API that parts are built on. `index.ts` exports it together with the nodes and the store. */
export type { AdminFunctions } from "../admin/admin.ts";
export type { KeysOptions } from "../admin/operations/data.ts";
export type { DrainOptions } from "../admin/operations/maintenance.ts";
export type { GroupWithoutLeader, MemberState } from "../admin/reports/group-survey.ts";
export type { ConsumerStatus, StreamsStatus, StreamsView } from "../admin/streams/types.ts";
export type * from "../admin/types.ts";
export type { RestorePoint } from "../backup/points/catalog.ts";
export type * from "../backup/types.ts";
export type { Key, KeyRefusal } from "../base/codec/key.ts";
export type { KeyPrefix } from "../base/codec/key-prefix.ts";
export { copyValue } from "../base/codec/value.ts";
export type { Durability, GroupDurability } from "../base/durability.ts";
export {
  type BudgetName,
  type CallOutcome,
  type ErrorAction,
  type ErrorCode,
  type ErrorDetails,
  type KeyFailure,
  type Outcome,
  RaftKVError,
  type SchemaIssue,
  type WriteOutcome,
} from "../base/errors.ts";
export type {
  IndexDeclaration,
  IndexDeclarations,
  IndexDefinition,
} from "../base/indexes/definition.ts";
export type { IndexField } from "../base/indexes/fields.ts";
export type { Term } from "../base/indexes/terms.ts";
export {
  SplitMergePolicy,
  type SplitMergePolicyFields,
  type SplitMergePolicyInput,
} from "../base/policy.ts";
export type { SchemaInput, SchemaOutput, StandardSchema } from "../base/standard-schema.ts";
export type { SchedulesOptions } from "../calls/schedules/options.ts";
export type { ScheduledRun, ScheduledWork } from "../calls/schedules/runner.ts";
export type { Schedules } from "../calls/schedules/schedules.ts";
export type {
  EndedRunStanding,
  RunStanding,
  ScheduleStanding,
} from "../calls/schedules/status.ts";
export type { CronTiming, EveryTiming, Timing } from "../calls/schedules/timing.ts";
export type { Change, Watch } from "../calls/watch/watch.ts";
export type { RecoveredGroup, RecoveryResult } from "../cluster/recovery/result.ts";
export type {
  IndexProgress,
  RaftKVEventEmitter,
  RaftKVEvents,
  ReplicaDivergence,
  ShardMove,
} from "../config/logging/events.ts";
export type { AdminOptions, DashboardOptions } from "../config/options/admin-options.ts";
export type { AdminSettings } from "../config/options/admin-settings.ts";
export type {
  RestorePointOptions,
  RestorePointSettings,
} from "../config/options/backup-options.ts";
export type {
  CallOptions,
  CommandOptions,
  SnapshotOptions,
  TransactionOptions,
} from "../config/options/call-options.ts";
export type { ClientOptions } from "../config/options/client-options.ts";
export type {
  ExactTerms,
  IndexListOptions,
  IndexRangeOptions,
} from "../config/options/index-options.ts";
export type * from "../config/options/index-types.ts";
export type { HookOrOptions, KeyspaceOptions } from "../config/options/keyspace-options.ts";
export type {
  BulkCommandOptions,
  ClearOptions,
  KeyRangeOptions,
  ListEntry,
  ListOptions,
  ListPage,
  PrefixOf,
} from "../config/options/list-options.ts";
export type { Logger, LogLevel } from "../config/options/logger.ts";
export type { NodeOptions, NodeSettings } from "../config/options/node-options.ts";
export type { GroupConfig, GroupOptions, RaftOptions } from "../config/options/raft-options.ts";
export type { RoleOptions, RoleSettings } from "../config/options/role-options.ts";
export type { TlsOptions, TlsSettings } from "../config/options/tls.ts";
export type { WaitOptions } from "../config/options/wait-options.ts";
export type { WatchOptions } from "../config/options/watch-options.ts";
export type { Secrets } from "../replica/addon/secret.ts";
export type { DataHook, DataModule } from "../replica/machine/data-module.ts";
export type { Expiry } from "../shard/module/expiry.ts";
export type {
  CommandContext,
  CommandOutcome,
  LeaderHook,
  PlainModule,
  QueryOutcome,
  ValuePerKey,
} from "../shard/module/module.ts";
export { connect, type RaftKVClient } from "./api/client.ts";
export type { Keyspace } from "./api/keyspace.ts";
export type { KeyspaceIndex } from "./api/keyspace-index.ts";
export type * from "./api/keyspace-types.ts";
export type { HookOf, KeyspaceOf } from "./api/module-types.ts";
export type { RaftKVNode } from "./api/node.ts";
export type {
  RaftFleetFunctions,
  RunningAdminServer,
  RunningDashboard,
} from "./api/raft-fleet.ts";
export type { GivenModule, Policy, RaftKVFunctions } from "./api/raft-kv.ts";
export type { KeyspaceSnapshot, Snapshot, SnapshotSource } from "./api/snapshot.ts";
export type {
  AtomicOperation,
  CallResult,
  CallTypes,
  NoResults,
  Transaction,
  TransactionKeyspace,
  TransactionMethods,
  WithResult,
} from "./api/transactions.ts";
export type { DelayCloseOptions } from "./close-delays.ts";
export type { IndexStatus } from "./keyspaces/declared-indexes.ts";
export {
  type CheckedFunction,
  type DeepReadonly,
  type DeepWritable,
  defineModel,
  type Model,
  type ModelContext,
  type ModelDefinition,
  type ModelFunctions,
  type ModelQueryContext,
} from "./models/define-model.ts";
export {
  type ArgumentOf,
  type CalledAs,
  type CallOf,
  type CommandFunction,
  defineValue,
  type ExactCall,
  type ExactEntries,
  type ExactList,
  type MethodsOf,
  type ModuleOptions,
  type NamedCall,
  type NamedCalls,
  type QueryFunction,
  type ResultOf,
  type RetOf,
} from "./models/define-value.ts";
export type { MetricsOptions } from "./node-metrics.ts";
export type { Readiness } from "./readiness.ts";
export type { CallTrace } from "./traces.ts";
