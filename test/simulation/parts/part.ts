/** What the errands of all ready-made parts share. A process opens a part when it first needs it, so few may have its code. */
import type { Errand, Errands, Site } from "../errands/errands.ts";
import type { Owner, VirtualTime } from "../virtual-time.ts";

/** In milliseconds. */
export const LEASE_MS = 2_000;
const WORK_MS_MAX = 3_000;
const STEP_MS = 20;

/** What a process is given for a time. */
export interface Leased {
  readonly token: number;
  readonly signal: AbortSignal;
}

/** See the head of this file. */
export abstract class Part<Opened> {
  /** That of its keyspace. */
  abstract readonly name: string;
  protected readonly time: VirtualTime;
  protected readonly errands: Errands;
  private readonly opened = new WeakMap<Owner, Opened>();
  /** The tokens that each thing was given by. */
  private readonly tokens = new Map<string, number[]>();

  constructor(time: VirtualTime, errands: Errands) {
    this.time = time;
    this.errands = errands;
  }

  /** All that is done with it. */
  abstract all(): Errand[];

  /** Judges it once all is quiet, and leaves nothing at work. */
  abstract finish(): Promise<void>;

  protected abstract open(site: Site): Promise<Opened>;

  protected errand(
    name: string,
    pause: number,
    work: (opened: Opened, site: Site) => Promise<unknown>,
  ): Errand {
    const open = async (site: Site) => {
      const opened = this.opened.get(site.owner) ?? (await this.open(site));
      if (!this.opened.has(site.owner)) this.opened.set(site.owner, opened);
      await work(this.opened.get(site.owner)!, site);
    };
    return { name: `${name} (${this.name})`, pause, work: open };
  }

  /** Works on something for a while. Nobody had it by this token, and it is told to stop before a later one has it. */
  protected async hold(site: Site, what: string, { token, signal }: Leased): Promise<void> {
    const { time, errands } = this;
    const tokens = this.tokens.get(what) ?? [];
    if (tokens.includes(token)) time.fail(new Error(`two have ${what} by the token ${token}`));
    this.tokens.set(what, tokens);
    tokens.push(token);
    const work = WORK_MS_MAX * errands.chance.random() ** 4;
    for (let done = 0; done < work && !signal.aborted; done += STEP_MS) {
      // A process that has stood still gets a step in which to hear its signal.
      const isOvertaken = Math.max(...tokens) > token;
      await time.pause(site.owner, STEP_MS);
      if (isOvertaken && errands.haveClocksAgreed && !signal.aborted) {
        time.fail(new Error(`${site.name} goes on with ${what} by ${token}, beside ${tokens}`));
      }
    }
  }

  /** The highest token that something was given by so far. */
  protected latest(what: string): number {
    return Math.max(0, ...(this.tokens.get(what) ?? []));
  }
}
