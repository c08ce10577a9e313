/** Moves keyspaces from the default policies of releases up to 0.3.0 to the automatic policy. */

import { isAutomatic, isFormerDefault, type SplitMergePolicyFields } from "../../base/policy.ts";
import type { SetKeyspaceOptions, SetPolicy } from "../../cluster/directory/commands.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import type { Cancel, Clock } from "../../cluster/resharding/ports.ts";

/** Interval between attempts while the directory is unavailable. */
const ADOPTION_RETRY_MS = 5_000;

/** Dependencies of `PolicyAdoption`. */
export interface PolicyAdoptionPorts extends Pick<Clock, "schedule"> {
  /** A keyspace in the local directory state. */
  entry(name: string): KeyspaceEntry | undefined;
  /** A keyspace according to the directory's leader. */
  latest(name: string): Promise<KeyspaceEntry | null>;
  send(command: SetPolicy | SetKeyspaceOptions): Promise<unknown>;
}

/**
 * Those releases did not record whether a policy was a default, so its fields decide. A keyspace
 * whose application chooses those same fields is marked with `keepsPolicy`, and is left alone.
 */
export class PolicyAdoption {
  private readonly ports: PolicyAdoptionPorts;
  /** The policy that each keyspace was last opened with, until the directory reflects it. */
  private readonly pending = new Map<string, SplitMergePolicyFields>();
  private cancelRetry: Cancel | undefined;
  private isStopped = false;

  constructor(ports: PolicyAdoptionPorts) {
    this.ports = ports;
  }

  /** Call when an application has opened a keyspace with this policy. Never rejects. */
  async opened(name: string, policy: SplitMergePolicyFields): Promise<void> {
    this.pending.delete(name);
    if (!isAutomatic(policy) && !isFormerDefault(policy)) return;
    this.pending.set(name, policy);
    await this.attempt(name, policy);
  }

  /** Call before an application replaces a keyspace's policy. */
  async replacing(name: string, policy: SplitMergePolicyFields): Promise<void> {
    this.pending.delete(name);
    if (isFormerDefault(policy)) await this.keep(name);
  }

  stop(): void {
    this.isStopped = true;
    this.cancelRetry?.();
  }

  private async attempt(name: string, policy: SplitMergePolicyFields): Promise<void> {
    const isDone = await this.apply(name, policy).then(
      () => true,
      () => false,
    );
    if (this.pending.get(name) !== policy || this.isStopped) return;
    if (isDone) this.pending.delete(name);
    else this.cancelRetry ??= this.ports.schedule(ADOPTION_RETRY_MS, () => this.retry());
  }

  private retry(): void {
    this.cancelRetry = undefined;
    for (const [name, policy] of this.pending) void this.attempt(name, policy);
  }

  private async apply(name: string, policy: SplitMergePolicyFields): Promise<void> {
    const { ports } = this;
    if (!mayAdopt(ports.entry(name))) return;
    if (!isAutomatic(policy)) await this.keep(name);
    else if (mayAdopt(await ports.latest(name)) && this.pending.get(name) === policy)
      await ports.send({ type: "setPolicy", name, policy });
  }

  private async keep(name: string): Promise<void> {
    await this.ports.send({ type: "setKeyspaceOptions", name, options: { keepsPolicy: true } });
  }
}

function mayAdopt(entry: KeyspaceEntry | null | undefined): boolean {
  return !!entry && isFormerDefault(entry.policy) && entry.settings.keepsPolicy !== true;
}
