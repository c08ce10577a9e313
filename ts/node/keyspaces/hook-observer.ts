/** Adapts a keyspace's leader hook to the shard observer interface. */

import { hash } from "node:crypto";
import {
  callGroupHook,
  type GroupEvent,
  type GroupEventListener,
} from "../../cluster/groups/lifecycle-hooks.ts";
import { catchHookRejection, reportHookFailure } from "../../config/logging/hook-failures.ts";
import type { LeaderHook } from "../../shard/module/module.ts";
import type { ShardObserver } from "../../shard/module/observer.ts";
import type { Core } from "../core/core.ts";
import type { LocalKeyspace } from "./local-keyspace.ts";

/** Calls the hook and reports its failures. Attached only while this node leads the shard. */
export class HookObserver implements ShardObserver, GroupEventListener {
  readonly hook: LeaderHook;
  readonly hookCallsInFlight: Map<unknown, Promise<unknown>>;
  readonly isHeld: boolean;
  readonly stampSource: string | undefined;
  private readonly keyspace: string;
  private readonly shard: string;
  private readonly core: Core;

  constructor(
    hook: LeaderHook,
    keyspace: LocalKeyspace,
    shard: string,
    core: Core,
    isHeld: boolean,
  ) {
    this.isHeld = isHeld;
    this.hook = hook;
    this.keyspace = keyspace.name;
    this.hookCallsInFlight = keyspace.hookCallsInFlight;
    this.shard = shard;
    this.core = core;
    const source = `${core.fleet.clusterId} ${keyspace.number}`;
    this.stampSource = hook.onChanges && hash("sha256", source, "base64").slice(0, 8);
  }

  get observesCommands(): boolean {
    return (this.hook.onCommandCommitted ?? this.hook.onChanges) !== undefined;
  }

  committed(
    before: unknown,
    sizeBefore: number,
    key: unknown,
    argument: unknown,
    ret: unknown,
    after: unknown,
    sizeAfter: number,
  ): void {
    const { hook } = this;
    catchHookRejection(
      hook.onCommandCommitted?.(before, sizeBefore, key, argument, ret, after, sizeAfter),
      this.hookFailed,
    );
  }

  /** Defined only if the hook has `onValueExpired`. */
  get expired(): ShardObserver["expired"] {
    const { hook } = this;
    if ((hook.onValueExpired ?? hook.onChanges) === undefined) return undefined;
    return (value, size, key) =>
      catchHookRejection(hook.onValueExpired?.(value, size, key), this.hookFailed);
  }

  /** Defined only if the hook has `onAlarm`. */
  get alarmFired(): ShardObserver["alarmFired"] {
    const { hook } = this;
    if ((hook.onAlarm ?? hook.onChanges) === undefined) return undefined;
    return (...change) => catchHookRejection(hook.onAlarm?.(...change), this.hookFailed);
  }

  /** Defined only for `untilDone` hooks, which are retried until they succeed, and for held ones. */
  get effect(): ShardObserver["effect"] {
    const { hook } = this;
    if (hook.untilDone !== true && hook.onChanges === undefined && !this.isHeld) return undefined;
    return ({ before, sizeBefore, key, argument, ret, left, sizeAfter, hasEnded, alarm }) => {
      if (hasEnded) return hook.onValueExpired?.(before, sizeBefore, key);
      if (alarm !== null) return hook.onAlarm?.(before, sizeBefore, key, alarm, left, sizeAfter);
      return hook.onCommandCommitted?.(before, sizeBefore, key, argument, ret, left, sizeAfter);
    };
  }

  /** Defined only if the hook has `onChanges`. */
  get effects(): ShardObserver["effects"] {
    const { hook, effect } = this;
    if (hook.onChanges === undefined) return undefined;
    return async (calls) => {
      await hook.onChanges?.(
        calls.map(({ key, before, left: after, stamp }) => ({ key, before, after, stamp })),
      );
      for (const call of calls) await effect?.(call);
    };
  }

  /** A query was answered on this node. */
  answered(value: unknown, size: number, key: unknown, argument: unknown, ret: unknown): void {
    try {
      catchHookRejection(
        this.hook.onQueryAnswered?.(value, size, key, argument, ret),
        this.hookFailed,
      );
    } catch (error) {
      this.hookFailed(error);
    }
  }

  hear(event: GroupEvent, ...node: string[]): void {
    callGroupHook(this.hook, event, () => this.shard, node, this.hookFailed);
  }

  readonly hookFailed = (error: unknown): void => {
    const { keyspace } = this;
    reportHookFailure(this.core, `the leader hook of keyspace ${keyspace}`, error, { keyspace });
  };
}
