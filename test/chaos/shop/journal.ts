/** What the shop's processes have seen, in files that outlive them. */
import {
  appendFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
} from "node:fs";
import { basename, join } from "node:path";

/** The data of each type of event, as JSON. A feature adds its own with `declare module`. */
export interface Events {
  /** An action or milestone succeeded for the first time in a process. */
  reached: { name: string; role: Role };
  /** An error that no fault explains, or a violation that an audit found. */
  problem: { text: string };
}

export type Role = "member" | "client";

/** A number of bytes in the journal of each caller. */
export type Extent = Readonly<Record<string, number>>;

/** Which events apply to a restored shop. */
export interface Span {
  /** Where the events begin that its data need not reflect. Other callers' events all apply. */
  readonly undoneFrom?: Extent;
  /** Where the events end. By default, all are read. */
  readonly until?: Extent;
}

const SUFFIX = ".jsonl";

/** Events by type, each in the order of its process. */
export class Journal {
  private readonly events = new Map<string, unknown[]>();
  private readonly undone = new Map<string, unknown[]>();
  private undoneFrom: Extent = {};
  private readonly file: string | undefined;

  /** Without a `file`, the events stay in memory. */
  constructor(file?: string) {
    this.file = file;
  }

  /** The journal of one caller, which `Journal.read` finds in `folder`. */
  static create(folder: string, name: string): Journal {
    mkdirSync(folder, { recursive: true });
    const file = join(folder, name + SUFFIX);
    appendFileSync(file, "");
    return new Journal(file);
  }

  /** How far the journals in `folder` have got. */
  static extent(folder: string): Extent {
    const files = existsSync(folder) ? readdirSync(folder) : [];
    return Object.fromEntries(
      files.map((file) => [basename(file, SUFFIX), statSync(join(folder, file)).size]),
    );
  }

  /** The events of all callers. */
  static read(folder: string, { undoneFrom = {}, until }: Span = {}): Journal {
    const journal = new Journal();
    journal.undoneFrom = undoneFrom;
    for (const name of Object.keys(until ?? Journal.extent(folder))) {
      const bytes = readFileSync(join(folder, name + SUFFIX));
      // The last line is empty, or is still being written.
      const linesUntil = (end?: number) => bytes.toString("utf8", 0, end).split("\n").slice(0, -1);
      const applying = name in undoneFrom ? linesUntil(undoneFrom[name]).length : Infinity;
      for (const [at, line] of linesUntil(until?.[name]).entries()) {
        const [type, event] = JSON.parse(line) as [string, unknown];
        (at < applying ? journal.events : journal.undone).getOrInsert(type, []).push(event);
      }
    }
    return journal;
  }

  record<Type extends keyof Events>(type: Type, event: Events[Type]): void {
    if (this.file !== undefined) appendFileSync(this.file, `${JSON.stringify([type, event])}\n`);
    this.events.getOrInsert(type, []).push(event);
  }

  /** The events that the data must reflect. */
  all<Type extends keyof Events>(type: Type): readonly Events[Type][] {
    return (this.events.get(type) ?? []) as Events[Type][];
  }

  /** Also the events that a restore may have undone. */
  ever<Type extends keyof Events>(type: Type): readonly Events[Type][] {
    return [...((this.undone.get(type) ?? []) as Events[Type][]), ...this.all(type)];
  }

  /** Whether the caller that made this ID ran before a restore. */
  isBeforeRestore(id: string): boolean {
    return isMadeBy(this.undoneFrom, id);
  }

  /** The events so far, and those of `other`, in memory. */
  copy(other = new Journal()): Journal {
    const copy = new Journal();
    copy.undoneFrom = this.undoneFrom;
    for (const [type, events] of this.undone) copy.undone.set(type, events);
    for (const [type, events] of [...this.events, ...other.events])
      copy.events.set(type, (copy.events.get(type) ?? []).concat(events));
    return copy;
  }
}

/** Whether one of these callers made the ID, which contains its maker's name. */
export function isMadeBy(callers: Extent, id: string): boolean {
  return Object.keys(callers).some((name) => id.includes(name));
}
