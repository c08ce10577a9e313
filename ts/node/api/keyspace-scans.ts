/** The calls of a keyspace's handle that visit many keys. */

import { copyArgument } from "../../base/codec/argument.ts";
import { ENDED, within } from "../../base/flow/deadline.ts";
import { LIST_ENTRIES_MAX } from "../../base/limits.ts";
import {
  asError,
  type CallSettings,
  callError,
  DEFAULT_CALL,
  failingIteration,
  OWN_CALL,
  refuse,
} from "../../calls/call.ts";
import {
  type BulkCommandOptions,
  checkBulkOptions,
  LIST_ENTRIES_DEFAULT,
  type ListEntry,
  type ListPlan,
  resumedAt,
  type SelectionPlan,
} from "../../config/options/list-options.ts";
import type { IndexStatus } from "../keyspaces/declared-indexes.ts";
import type { MergedPage } from "../keyspaces/listing.ts";
import { continueAfter, routesLookup } from "../keyspaces/name-lookups.ts";
import { type CallTraces, COMMAND_TRACES, QUERY_TRACES } from "../traces.ts";
import type { KeyspaceResolver, NodeOrClient } from "./keyspace-resolver.ts";

type Entries = AsyncGenerator<ListEntry<unknown, unknown>, void, undefined>;

/** Traces and sends listings, counts and bulk commands, for a keyspace and its indexes. */
export class KeyspaceScans {
  readonly name: string;
  private readonly endpoint: NodeOrClient;
  private readonly resolver: KeyspaceResolver;
  /** Adjusts the settings with which a scan is sent. */
  private readonly scanning: (call: CallSettings) => CallSettings;

  constructor(resolver: KeyspaceResolver, scanning: (call: CallSettings) => CallSettings) {
    this.name = resolver.name;
    this.endpoint = resolver.endpoint;
    this.resolver = resolver;
    this.scanning = scanning;
  }

  async *keys(): AsyncGenerator<unknown, void, undefined> {
    // One span covers the iteration, like that of a database cursor.
    const { promise: ended, resolve: end, reject: fail } = Promise.withResolvers<void>();
    const span = this.traced(QUERY_TRACES, "keys", DEFAULT_CALL, () => ended).catch(() => {});
    try {
      const service = await this.endpoint.access();
      await this.resolver.findWithShards(DEFAULT_CALL);
      yield* service.keys(this.name, this.scanning(OWN_CALL));
    } catch (error) {
      fail(error);
      throw error;
    } finally {
      end();
      await span;
    }
  }

  iterate(plan: () => ListPlan): Entries {
    try {
      return this.pagesFrom(plan());
    } catch (error) {
      return failingIteration(error);
    }
  }

  private async *pagesFrom(first: ListPlan): Entries {
    let plan = first;
    // Pages start small, in case the caller leaves the loop early.
    for (let [left, size] = [plan.limit, LIST_ENTRIES_DEFAULT]; left > 0; size *= 2) {
      const limit = Math.min(left, size, LIST_ENTRIES_MAX);
      const { entries, resume } = await this.readPage({ ...plan, limit });
      yield* entries;
      if (resume === null) return;
      left -= entries.length;
      plan = resumedAt(plan, resume);
    }
  }

  readPage(plan: ListPlan): Promise<MergedPage> {
    return this.traced(QUERY_TRACES, "list", plan.call, (call) => this.sendPage({ ...plan, call }));
  }

  private async sendPage(plan: ListPlan): Promise<MergedPage> {
    const service = await this.endpoint.access();
    const call = await this.prepareScan(plan.call);
    return service.list(this.name, { ...plan, call }).catch((error) => this.listingFailed(error));
  }

  select(action: "count" | "clear", plan: SelectionPlan): Promise<number> {
    const traces = action === "count" ? QUERY_TRACES : COMMAND_TRACES;
    return this.traced(traces, action, plan.call, (call) =>
      this.sendSelection(action, { ...plan, call }),
    );
  }

  private async sendSelection(action: "count" | "clear", plan: SelectionPlan): Promise<number> {
    if (action === "clear") await this.afterEarlierCalls(plan.call);
    const service = await this.endpoint.access();
    const call = await this.prepareScan(plan.call);
    const result = service.select(action, this.name, { ...plan, call });
    return action === "count" ? result.catch((error) => this.listingFailed(error)) : result;
  }

  async sendToAll(arg: unknown, options: BulkCommandOptions | undefined): Promise<number> {
    const argument = copyArgument(arg);
    const plan = checkBulkOptions(options);
    const { call } = plan;
    await this.afterEarlierCalls(call);
    const service = await this.endpoint.access();
    const local = this.resolver.findIfKnown() ?? (await this.resolver.findWithShards(call));
    local.checkBulkCommand(argument);
    return service.commandOnKeyspace(this.name, argument, plan);
  }

  async indexStatus(index: string): Promise<IndexStatus> {
    const service = await this.endpoint.access();
    await this.resolver.findWithShards(DEFAULT_CALL);
    return service.indexes.status(this.name, index);
  }

  private async prepareScan(call: CallSettings): Promise<CallSettings> {
    const gateway = this.resolver.initializedGateway();
    const lookup = routesLookup(gateway, this.name);
    const rest = await continueAfter(gateway.core, lookup, call, (it) => it);
    this.resolver.find();
    return this.scanning(rest);
  }

  /** Lets a write of many keys wait as a command does. What it waits for has a timeout. */
  private async afterEarlierCalls({ signal }: CallSettings): Promise<void> {
    const earlier = this.endpoint.order.afterKeyspace(this.name);
    if (earlier === undefined || (await within(earlier, undefined, signal)) !== ENDED) return;
    throw callError("ABORTED", "not applied", { keyspace: this.name });
  }

  /** Counts the failure like a query's. A store responds to `NOT_ORDERED` by building its index. */
  private listingFailed(error: unknown): Promise<never> {
    const { code } = asError(error);
    const isExpected = code === "NOT_ORDERED" || code === "ABORTED";
    return isExpected ? refuse(error) : this.endpoint.refuseQuery(error);
  }

  private traced<T>(
    traces: CallTraces,
    operation: string,
    call: CallSettings,
    make: (call: CallSettings) => Promise<T>,
  ): Promise<T> {
    return this.endpoint.traced(traces, operation, { keyspace: this.name }, call, make);
  }
}
