/** What the shop's processes have seen, in files that outlive them. */
import { appendFileSync, existsSync, mkdirSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

/** The data of each type of event, as JSON. A feature adds its own with `declare module`. */
export interface Events {
  /** An action or milestone succeeded for the first time in a process. */
  reached: { name: string; role: Role };
  /** An error that no fault explains, or a violation that an audit found. */
  problem: { text: string };
}

export type Role = "member" | "client";

/** Events by type, each in the order of its process. */
export class Journal {
  private readonly events = new Map<string, unknown[]>();
  private readonly file: string | undefined;

  /** Without a `file`, the events stay in memory. */
  constructor(file?: string) {
    this.file = file;
  }

  /** The journal of one process, which `Journal.read` finds in `folder`. */
  static create(folder: string, name: string): Journal {
    mkdirSync(folder, { recursive: true });
    return new Journal(join(folder, `${name}.jsonl`));
  }

  /** The events of all processes so far. */
  static read(folder: string): Journal {
    const journal = new Journal();
    for (const name of existsSync(folder) ? readdirSync(folder) : []) {
      // The last line is empty, or is still being written.
      const lines = readFileSync(join(folder, name), "utf8").split("\n").slice(0, -1);
      for (const line of lines) journal.record(...(JSON.parse(line) as [keyof Events, never]));
    }
    return journal;
  }

  record<Type extends keyof Events>(type: Type, event: Events[Type]): void {
    if (this.file !== undefined) appendFileSync(this.file, `${JSON.stringify([type, event])}\n`);
    this.events.getOrInsert(type, []).push(event);
  }

  all<Type extends keyof Events>(type: Type): readonly Events[Type][] {
    return (this.events.get(type) ?? []) as Events[Type][];
  }

  /** The events so far, in memory. */
  copy(): Journal {
    const copy = new Journal();
    for (const [type, events] of this.events) copy.events.set(type, [...events]);
    return copy;
  }
}
