/** The state machines of application consensus groups, with leader-side hooks. */

import { RaftKVError } from "../../base/errors.ts";
import { catchHookRejection } from "../../config/logging/hook-failures.ts";
import { DataMachine } from "../../replica/machine/data-machine.ts";
import type { DataHook, DataModule } from "../../replica/machine/data-module.ts";
import type { StateMachine } from "../../replica/machine/machine.ts";
import { callGroupHook, type GroupEvent, type GroupEventListener } from "./lifecycle-hooks.ts";

/** The state machine of an application's consensus group, native or legacy. */
export interface ApplicationMachine<State, Arg, Ret, QArg, QRet>
  extends StateMachine,
    GroupEventListener {
  /** Swaps the module from the next command on. The new hook takes effect with `callHook`. */
  replace(
    module: DataModule<State, Arg, Ret, QArg, QRet>,
    hook: DataHook<State, Arg, Ret, QArg, QRet> | undefined,
  ): void;
  /** Enables or disables the command and query hooks. */
  callHook(enabled: boolean): void;
}

/** Whether a state machine belongs to an application's consensus group. */
export function isApplicationMachine<State, Arg, Ret, QArg, QRet>(
  machine: StateMachine | undefined,
): machine is ApplicationMachine<State, Arg, Ret, QArg, QRet> {
  return machine !== undefined && "callHook" in machine;
}

/** The legacy implementation, in which every replica executes the commands. */
export class HookedMachine<State, Arg, Ret, QArg, QRet>
  extends DataMachine<State, Arg, Ret, QArg, QRet>
  implements ApplicationMachine<State, Arg, Ret, QArg, QRet>
{
  hook: DataHook<State, Arg, Ret, QArg, QRet> | undefined;
  private readonly hookFailed: (error: unknown) => void;

  constructor(
    module: DataModule<State, Arg, Ret, QArg, QRet>,
    hook: DataHook<State, Arg, Ret, QArg, QRet> | undefined,
    hookFailed: (error: unknown) => void,
  ) {
    super(module);
    this.hook = hook;
    this.hookFailed = hookFailed;
  }

  replace(
    module: DataModule<State, Arg, Ret, QArg, QRet>,
    hook: DataHook<State, Arg, Ret, QArg, QRet> | undefined,
  ): void {
    this.module = module;
    this.hook = hook;
  }

  callHook(enabled: boolean): void {
    const { hook, hookFailed } = this;
    if (!enabled || hook === undefined) {
      this.observer = null;
      return;
    }
    if (hook.untilDone === true) hookFailed(untilDoneUnsupported());
    this.observer = {
      committed: (before, arg, ret, after) =>
        catchHookRejection(hook.onCommandCommitted?.(before, arg, ret, after), hookFailed),
      answered: (state, arg, ret) =>
        catchHookRejection(hook.onQueryAnswered?.(state, arg, ret), hookFailed),
      failed: hookFailed,
    };
  }

  hear(event: GroupEvent, ...node: string[]): void {
    const { hook, hookFailed } = this;
    if (hook !== undefined) callGroupHook(hook, event, () => this.state, node, hookFailed);
  }
}

function untilDoneUnsupported(): RaftKVError {
  const message =
    "untilDone is ignored and the hook is called once per command, because an earlier release added the group. " +
    "Remove the group and add it again";
  return new RaftKVError("INVALID_MODULE", message);
}
