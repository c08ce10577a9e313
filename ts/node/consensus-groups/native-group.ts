/** Consensus groups whose state is stored in the engine. */

import { copyValue, decodeValue, encodeValue, isPrimitive } from "../../base/codec/value.ts";
import type { ApplicationMachine } from "../../cluster/groups/hooked-machine.ts";
import { callGroupHook, type GroupEvent } from "../../cluster/groups/lifecycle-hooks.ts";
import { catchHookRejection } from "../../config/logging/hook-failures.ts";
import { initialState, validateOutcome } from "../../replica/machine/data-machine.ts";
import type { DataHook, DataModule } from "../../replica/machine/data-module.ts";
import {
  EncodedResult,
  Refusal,
  type Result,
  type StateCopy,
} from "../../replica/machine/machine.ts";
import type { EventBytes, SessionId } from "../../replica/machine/native-machine.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import type { ShardContext } from "../../shard/leader/shard-context.ts";
import { ShardWrapper } from "../../shard/leader/shard-wrapper.ts";
import { describeThrown } from "../../shard/module/describe.ts";
import type { ValuePerKey } from "../../shard/module/module.ts";
import type { ShardObserver } from "../../shard/module/observer.ts";
import { runQuery } from "../../shard/module/query.ts";

type Boxed<State> = readonly [State];

/** Constructor options of `NativeGroup`. */
export interface NativeGroupOptions<State, Arg, Ret, QArg, QRet> {
  readonly name: string;
  readonly group: number;
  readonly module: DataModule<State, Arg, Ret, QArg, QRet>;
  readonly hook: DataHook<State, Arg, Ret, QArg, QRet> | undefined;
  readonly place: ShardContext;
  readonly hookFailed: (error: unknown) => void;
}

/**
 * Runs a consensus group as a native shard with one key. The key's value is the group's state,
 * boxed in an array because the state may be `undefined`.
 */
export class NativeGroup<State, Arg, Ret, QArg, QRet>
  extends ShardWrapper
  implements ApplicationMachine<State, Arg, Ret, QArg, QRet>
{
  private readonly name: string;
  readonly shard: NativeShard;
  private readonly hookFailed: (error: unknown) => void;
  private module: DataModule<State, Arg, Ret, QArg, QRet>;
  hook: DataHook<State, Arg, Ret, QArg, QRet> | undefined;
  /** The module, adapted to the shard's interface. */
  private code: ValuePerKey;

  constructor(options: NativeGroupOptions<State, Arg, Ret, QArg, QRet>) {
    super();
    const { name, group, module, hook, place, hookFailed } = options;
    this.name = name;
    this.module = module;
    this.hook = hook;
    this.hookFailed = hookFailed;
    this.code = valuePerKey(module);
    const keyspace = { keyspace: name, module: this.code, index: new Map() };
    this.shard = new NativeShard({ ...keyspace, group, place, hasOneKey: true });
  }

  /** Replaces the module from the next command. The hook takes effect with `callHook`. */
  replace(
    module: DataModule<State, Arg, Ret, QArg, QRet>,
    hook: DataHook<State, Arg, Ret, QArg, QRet> | undefined,
  ): void {
    this.module = module;
    this.hook = hook;
    this.code = valuePerKey(module);
    this.shard.replaceModule(this.code);
  }

  /** Enables or disables the hook for commands and queries. */
  callHook(isEnabled: boolean): void {
    const { hook } = this;
    this.shard.observer = isEnabled && hook !== undefined ? this.observer(hook) : null;
  }

  hear(event: GroupEvent, ...node: string[]): void {
    const { hook, hookFailed, shard } = this;
    if (hook === undefined || shard.isClosed) return;
    callGroupHook(
      hook,
      event,
      () => this.stateOf(copyValue(shard.findOnlyValue())),
      node,
      hookFailed,
    );
  }

  query(request: Uint8Array): Result {
    const { shard, module, code, name } = this;
    let value: unknown;
    let argument: unknown;
    try {
      value = shard.findOnlyValue();
      if (value === undefined && shard.isClosed) throw new Error("the group is being closed");
      value ??= [copyInitialState(module)];
      argument = decodeValue(request);
    } catch (thrown) {
      return new Refusal("QUERY_FAILED", `the query cannot begin: ${describeThrown(thrown)}`);
    }
    const entry = { key: undefined, value, size: 0 };
    const answer = runQuery(name, code, shard, entry, argument, shard.observer);
    if (answer instanceof Refusal || isPrimitive(answer)) return answer as Result;
    return new EncodedResult(encodeValue(answer));
  }

  lead(isLeading: boolean, isElected: boolean): void {
    this.shard.lead(isLeading, isElected);
  }

  handle(type: number, from: EventBytes, at: number): void {
    this.shard.handle(type, from, at);
  }

  withdraw(sender: SessionId, requests: readonly number[]): void {
    this.shard.withdraw(sender, requests);
  }

  flush(): void {
    this.shard.flush();
  }

  tidy(): boolean {
    return this.shard.tidy();
  }

  giveUp(error: unknown): void {
    this.shard.giveUp(error);
  }

  finish(): Promise<void> {
    return this.shard.finish();
  }

  end(): void {
    this.shard.end();
  }

  /** Pending calls of an `untilDone` hook. */
  get hookCallsWaiting(): number {
    return this.shard.hookCallsWaiting;
  }

  get changes(): number {
    return this.shard.changes;
  }

  get applied(): number {
    return this.shard.applied;
  }

  checksumAt(index: number): Promise<string | null> {
    return this.shard.checksumAt(index);
  }

  copy(): StateCopy {
    return this.shard.copy();
  }

  private stateOf(boxed: unknown): State {
    return boxed === undefined ? copyInitialState(this.module) : (boxed as Boxed<State>)[0];
  }

  private observer(hook: DataHook<State, Arg, Ret, QArg, QRet>): ShardObserver {
    const { hookFailed } = this;
    const stateOf = (boxed: unknown) => this.stateOf(boxed);
    return {
      observesCommands: hook.onCommandCommitted !== undefined,
      effect:
        hook.untilDone === true
          ? ({ before, argument, ret, left }) =>
              hook.onCommandCommitted?.(stateOf(before), argument as Arg, ret as Ret, stateOf(left))
          : undefined,
      committed: (before, _size, _key, arg, ret, after) => {
        const [former, next] = [stateOf(before), stateOf(after)];
        catchHookRejection(
          hook.onCommandCommitted?.(former, arg as Arg, ret as Ret, next),
          hookFailed,
        );
      },
      answered: (boxed, _size, _key, arg, ret) => {
        try {
          catchHookRejection(
            hook.onQueryAnswered?.(stateOf(boxed), arg as QArg, ret as QRet),
            hookFailed,
          );
        } catch (error) {
          hookFailed(error);
        }
      },
      hookFailed,
    };
  }
}

/** Adapts a group's module to the shard's single key. */
function valuePerKey<State, Arg, Ret, QArg, QRet>(
  module: DataModule<State, Arg, Ret, QArg, QRet>,
): ValuePerKey {
  return {
    command: (boxed, _size, _key, arg) => {
      const before = boxed === undefined ? copyInitialState(module) : (boxed as Boxed<State>)[0];
      const [ret, next] = validateOutcome<Ret, State>(module.command(before, arg as Arg));
      return [ret, 1, [next], 0];
    },
    query: (boxed, _size, _key, arg) => [module.query((boxed as Boxed<State>)[0], arg as QArg), 1],
  };
}

/** Copied because commands mutate the state, and `init` may return the same object each time. */
function copyInitialState<State>(module: Pick<DataModule<State, never, unknown>, "init">): State {
  return copyValue(initialState(module));
}
