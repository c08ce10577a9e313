/**
 * Finds nodes that do not reach one another while others reach both.
 *
 * Calls go straight to a group's leader, and so does its log. A leader at one end of such a cut keeps
 * its majority, and is of no use to the other end: so groups are led by nodes at neither end.
 *
 * A node that misses another one has those that it reaches call that one. Where that has worked for a
 * while, it names both ends in these calls, which tells everybody whom either end reaches. What is not
 * repeated is forgotten. Nothing is sent, and no timer runs, while a node misses nobody.
 */
import { RaftKVError } from "../errors.ts";
import type { FleetState } from "../fleet/state.ts";
import { CUT_AFTER_MS, CUT_KNOWN_MS, CUT_LOOK_MS } from "../limits.ts";
import type { CallMessage, HostCalls } from "./calls.ts";
import type { Cancel } from "./membership.ts";

/** Type of the call: `missed` are to be called in turn, `ends` are at cuts. The answer: who was reached. */
const CALL = "cuts.look";

/** What the search acts through. */
export interface CutPorts {
  readonly node: number;
  readonly calls: Pick<HostCalls, "call" | "handle">;
  /** The fleet's state as this node knows it. */
  fleet(): FleetState;
  leadsFleet(): boolean;
  /** Does a node answer this one? */
  reachable(node: number): boolean;
  /** A further node is known to be at a cut. */
  found(node: number): void;
  /** Milliseconds of a clock that never goes back. */
  elapsed(): number;
  /** Calls back once after so many milliseconds. */
  schedule(delay: number, callback: () => void): Cancel;
}

/** See the head of this file. */
export class PartialCuts {
  private readonly ports: CutPorts;
  /** Until when each node counts as an end of a cut. */
  private readonly ends = new Map<number, number>();
  /** Since when others reach each node that this one misses. */
  private reachedSince = new Map<number, number>();
  /** Set from when a look is planned until it is over. */
  private cancel: Cancel | undefined;
  private stopped = true;

  constructor(ports: CutPorts) {
    this.ports = ports;
    ports.calls.handle(CALL, (message) => this.answer(message));
  }

  /** Starts to look; the node is in its cluster. */
  start(): void {
    this.stopped = false;
    this.changed();
  }

  /** Looks no more. */
  stop(): void {
    this.stopped = true;
    this.cancel?.();
  }

  /** Is a node cut off from one that others reach? */
  isCut(node: number): boolean {
    const until = this.ends.get(node);
    if (until !== undefined && until <= this.ports.elapsed()) this.ends.delete(node);
    return this.ends.has(node);
  }

  /** Whom this node reaches has changed, or the fleet's state, or who leads the fleet. */
  changed(): void {
    if (this.stopped || this.cancel !== undefined) return;
    if (this.missed().length === 0) this.reachedSince.clear();
    else this.cancel = this.ports.schedule(CUT_LOOK_MS, () => void this.look());
  }

  /** After a node that the fleet counts as unreachable, the fleet's leader alone looks. */
  private missed(): number[] {
    const { ports } = this;
    return [...ports.fleet().nodes.values()]
      .filter(({ id }) => !ports.reachable(id))
      .filter(({ unreachableSince }) => unreachableSince === null || ports.leadsFleet())
      .map(({ id }) => id);
  }

  private async look(): Promise<void> {
    const { ports, reachedSince } = this;
    const now = ports.elapsed();
    const missed = this.missed();
    // One that comes back is not reached by all at the same moment.
    const lasting = missed.filter((id) => now - (reachedSince.get(id) ?? now) >= CUT_AFTER_MS);
    const ends = lasting.length === 0 ? [] : [ports.node, ...lasting];
    const others = [...ports.fleet().nodes.keys()].filter((id) => id !== ports.node);
    const answers = [...(await this.ask(others, missed, ends, 2 * CUT_LOOK_MS)).values()];
    // A node of an earlier release would hand back at once what it is given to lead.
    const reached = answers.includes("unknown") ? [] : (answers.flat() as number[]);
    this.reachedSince = new Map(reached.map((id) => [id, reachedSince.get(id) ?? now]));
    // Last of all: by now those that are to take over know it.
    if (lasting.some((id) => reached.includes(id))) this.note(ends);
    this.cancel = undefined;
    this.changed();
  }

  private async answer({ missed, ends }: CallMessage): Promise<number[]> {
    const answers = await this.ask(missed as number[], [], ends as number[], CUT_LOOK_MS);
    this.note(ends as number[]);
    return [...answers.keys()];
  }

  /** The answers of those that gave one; "unknown": it does not know the call. */
  private async ask(nodes: number[], missed: number[], ends: number[], timeoutMs: number) {
    const { calls, reachable } = this.ports;
    const answers = new Map<number, readonly number[] | "unknown">();
    const one = async (node: number) => {
      try {
        const reached = await calls.call(node, { type: CALL, missed, ends }, timeoutMs);
        answers.set(node, reached as number[]);
      } catch (error) {
        const isUnknown = error instanceof RaftKVError && error.code === "INVALID_ARGUMENT";
        if (isUnknown) answers.set(node, "unknown");
      }
    };
    await Promise.all(nodes.filter(reachable).map(one));
    return answers;
  }

  private note(ends: readonly number[]): void {
    if (this.stopped) return;
    const further = ends.filter((node) => !this.isCut(node));
    for (const node of ends) this.ends.set(node, this.ports.elapsed() + CUT_KNOWN_MS);
    for (const node of further) this.ports.found(node);
  }
}
