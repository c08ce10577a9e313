/** Registers whose values only grow, so that every stale read and lost write shows. */

import type { Put, ValuePerKey } from "../../../ts/shard/module/module.ts";
import { applyPut } from "../../../ts/shard/module/put.ts";

/** A put raises a register by more than all the commands before it. */
export const PUT_STEP = 1_000_000;

/** Puts pause after one conflict, but one more may be in flight. A rollback also reruns commands. */
const RUNS_MAX = 4;

/** An object, which the host must load again after a failed command. */
export interface Register {
  readonly count: number;
}

/** `add` returns the new count. `fail` throws the current one. */
export type RegisterCommand =
  | { readonly type: "set"; readonly value: Register }
  | { readonly type: "add" | "fail"; readonly id: number };

export type RegisterModule = ValuePerKey<Register, string, RegisterCommand, unknown, null, number>;

/** Checks linearizability, and that no command starves (docs/internals/puts.md). */
export class RegisterChecker {
  /** Whether the leader stays, so that only puts make commands run again. */
  isStable = true;
  /** By key, the highest count that a finished call has written or seen. */
  private readonly floors = new Map<string, number>();
  private readonly added = new Set<string>();
  private readonly runs = new Map<number, number>();
  /** By node and key, the count of that node's last finished put. */
  private readonly written = new Map<string, number>();
  private readonly fail: (error: Error) => void;

  constructor(fail: (error: Error) => void) {
    this.fail = fail;
  }

  /** Records a finished put. A leader has dropped the old value before it sees its own answer. */
  wrote(node: string, key: string, count: number): void {
    this.written.set(`${node} ${key}`, count);
  }

  module(node: string): RegisterModule {
    const putOf = (value: Register): Put<Register> => ({ value, ifAbsent: false, ttl: undefined });
    return {
      asPut: (_key, command) => (command.type === "set" ? putOf(command.value) : undefined),
      command: (current, size, key, command, context) => {
        if (command.type === "set") return applyPut(putOf(command.value), current, size, context);
        const [count, runs = 0] = [current?.count ?? 0, this.runs.get(command.id)];
        this.runs.set(command.id, runs + 1);
        const written = this.written.get(`${node} ${key}`) ?? 0;
        // A rollback repeats runs on the batch's old value.
        if (count < written && runs === 0 && this.isStable)
          this.fail(new Error(`a command on ${key} began with ${count} after ${written}`));
        if (command.type === "fail") throw new Error(`the count is ${count}`);
        return [count + 1, 1, { count: count + 1 }, 1];
      },
      query: (current) => [current.count, 1],
    };
  }

  /** Checks the count that a call saw or wrote against all calls that ended before it began. */
  async observe(what: string, key: string, call: () => Promise<number>): Promise<number> {
    const floor = this.floors.get(key) ?? 0;
    const count = await call();
    if (count < floor) throw new Error(`${what} on ${key} saw ${count} after ${floor}`);
    this.floors.set(key, Math.max(count, this.floors.get(key) ?? 0));
    return count;
  }

  /** Like `observe`, for a call that runs the command `add` with this ID. */
  async add(what: string, key: string, id: number, call: () => Promise<number>): Promise<void> {
    const count = await this.observe(what, key, call);
    const [name, runs = 0] = [`${key} ${count}`, this.runs.get(id)];
    if (this.added.has(name)) throw new Error(`two commands raised ${key} to ${count}`);
    if (runs > RUNS_MAX && this.isStable)
      throw new Error(`${what} on ${key} starved: it ran ${runs} times`);
    this.added.add(name);
  }
}
