/** Counts the work that all nodes and clients of this process do. */
import { objectsDecoded } from "../../../ts/base/codec/decoder.ts";
import type { RaftKVNode } from "../../../ts/index.ts";
import { loadBinding } from "../../../ts/replica/addon/binding.ts";

const counted = { entries: 0, bytesWritten: 0, requests: 0, bytesRead: 0 };

let sent = 0;

/** Amounts of work. A request is a batch of commands or an RPC. */
export type Work = Readonly<Record<keyof typeof counted | "retries" | "objectsDecoded", number>>;

/** The engine's methods that return stored data or a peer's response. */
const READS = [
  ...["callNode", "readValues", "findRecord", "findRecords", "findChunks", "refreshRecord"],
  ...["changes", "currentRecords", "currentRecordsWithin", "listShard", "selectKeys", "shardKeys"],
];

/** Observes the calls into the addon. Must precede the first engine, whose wrapper binds them. */
export function observeEngines(): void {
  const observe = (name: string, count: (args: unknown[], result: unknown) => void) => {
    const { prototype } = loadBinding().NativeEngine;
    const method = Reflect.get(prototype, name) as (...args: unknown[]) => unknown;
    Reflect.set(prototype, name, function (this: unknown, ...args: unknown[]) {
      const result = method.apply(this, args);
      count(args, result);
      return result;
    });
  };
  observe("propose", ([, , , bytes]) => {
    counted.entries += 1;
    counted.bytesWritten += bytes as number;
  });
  for (const name of ["submit", "callNode", "readValues"]) observe(name, () => counted.requests++);
  observe("submit", ([, bytes]) => {
    sent += bytes as number;
  });
  observe("callNode", ([, body]) => {
    sent += (body as Uint8Array).length;
  });
  const countBytes = (result: unknown) => {
    if (ArrayBuffer.isView(result)) counted.bytesRead += result.byteLength;
  };
  for (const name of READS) {
    observe(name, (_args, result) => {
      if (result instanceof Promise) result.then(countBytes, () => undefined);
      else countBytes(result);
    });
  }
}

/** The bytes of all commands and RPCs so far, including repeated ones, and of their responses. */
export function bytesMoved(): number {
  return sent + counted.bytesRead;
}

/** The work so far. Retries are those of `members`; a client's show as requests. */
export async function workSoFar(members: readonly RaftKVNode[]): Promise<Work> {
  const text = (await Promise.all(members.map(({ fleet }) => fleet.metrics()))).join("\n");
  const series = text.matchAll(/^raftkv_(?:command|transaction)_retries_total\S* (\d+)$/gm);
  const retries = [...series].reduce((sum, [, count]) => sum + Number(count), 0);
  return { ...counted, retries, objectsDecoded: objectsDecoded() };
}

/** Combines two amounts of work, kind by kind. */
export function combine(a: Work, b: Work, merge: (a: number, b: number) => number): Work {
  const kinds = Object.keys(a) as (keyof Work)[];
  return Object.fromEntries(kinds.map((kind) => [kind, merge(a[kind], b[kind])])) as Work;
}
