/** A node with an admin server, and the built CLI pointed at it. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { raftKv, startRaftKv } from "../cli/support.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import type { Ended } from "../process/support/programs.ts";

export const TOKENS = {
  token: "a-token-that-is-long-enough",
  readToken: "a-read-token-that-is-long-enough",
  dataToken: "a-data-token-that-is-long-enough",
};

/** Removes the progress lines that any command prints on a slow machine. */
export function withoutProgress(ended: Ended): Ended {
  const progress = /^(\d+% )?[\d,]+ (records? (imported|checked)|keys? exported)\n/gm;
  return { ...ended, errors: ended.errors.replace(progress, "") };
}

export async function startNode() {
  const node = await openNode({ admin: { port: 0, ...TOKENS } });
  const environment = {
    RAFT_KV_CONNECT: node.fleet.adminAddress as string,
    RAFT_KV_ADMIN_TOKEN: TOKENS.token,
  };
  return {
    node,
    environment,
    run: (...args: string[]) => raftKv(args, environment).then(withoutProgress),
    /** Runs a command with text on its standard input. */
    pipe: (input: string, ...args: string[]) => {
      const { process: child, ended } = startRaftKv(args, environment);
      child.stdin?.end(input);
      return ended.then(withoutProgress);
    },
  };
}

export function linesOf(records: readonly object[]): string {
  return records.map((record) => `${JSON.stringify(record)}\n`).join("");
}

/** Writes text to a scratch file and returns its path. */
export function fileOf(text: string): string {
  const path = join(scratchDirectory(), "data.jsonl");
  writeFileSync(path, text);
  return path;
}

/** Records with the keys 0, 1, 2 and so on. About 128 of them fill a chunk. */
export function numbered(count: number, label = "value"): { key: number; value: string }[] {
  return Array.from({ length: count }, (_, key) => ({
    key,
    value: `${label} ${key}`.padEnd(1000),
  }));
}
