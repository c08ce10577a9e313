/**
 * After a full disk or a failed write, every call gets the storage error. No acknowledged write is
 * missing once space is available again.
 */
import { spawnSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { freeAddresses } from "../node/support/cluster.ts";
import {
  type Ended,
  programPath,
  run,
  scratchDirectory,
  startCommand,
} from "./support/programs.ts";

/** `ulimit -f` counts blocks of 512 bytes: no file may grow beyond this many. */
const FILE_BLOCKS_MAX = 12_000;
const FULL_CODES = ["STORAGE_FULL", "STORAGE_FAILED"];

interface Refusal {
  readonly name: string;
  readonly code: string;
  readonly action: string;
  readonly message: string;
  readonly outcome: string | null;
}

interface Report {
  readonly failed: Refusal;
  readonly refusals: Readonly<Record<string, Refusal>>;
  readonly warnings: readonly string[];
  /** Log messages at level "error". */
  readonly errors: readonly string[];
  readonly readiness: {
    readonly ready: boolean;
    readonly reasons: readonly string[];
    /** The HTTP status of `/readyz`. */
    readonly status: number;
  };
  readonly metrics: string;
}

function report(end: Ended): Report {
  const line = end.output.split("\n").find((candidate) => candidate.startsWith("{"));
  if (line === undefined) throw new Error(`${end.code ?? end.signal}: ${end.errors}`);
  return JSON.parse(line) as Report;
}

function acknowledged(end: Ended): string[] {
  return [...end.output.matchAll(/^k (.*)$/gm)].map(([, key]) => key as string);
}

function checkRefusals(report: Report, codes: readonly string[]): void {
  const { failed, refusals, warnings, errors, readiness, metrics } = report;
  expect(codes).toContain(failed.code);
  expect(failed.action).toBe("reopen");
  expect(failed.outcome).toMatch(/unknown|not applied/);
  expect(warnings).toEqual([failed.code]);
  expect(errors.join("\n")).toMatch(
    /^journal: the storage has stopped; nothing is written any more/m,
  );
  for (const [call, refusal] of Object.entries(refusals)) {
    expect(refusal.name, call).toBe("RaftKVError");
    expect(refusal.code, call).toBe(failed.code);
    expect(refusal.outcome, call).toBe("not applied");
  }
  expect(readiness).toMatchObject({ ready: false, status: 503 });
  expect(readiness.reasons[0]).toContain(failed.code);
  expect(metrics).toMatch(/^raftkv_groups\{role="leader"\} 0$/m);
}

/** Whether this process can mount file systems in a private namespace. */
const mayMount =
  process.platform === "linux" &&
  spawnSync("unshare", ["-rm", "mount", "-t", "tmpfs", "tmpfs", "/mnt"]).status === 0;

describe.skipIf(process.platform !== "linux")("a node with failing storage", () => {
  it("rejects every call with the write error and keeps acknowledged data", async () => {
    const directory = scratchDirectory();
    const limited = `ulimit -f ${FILE_BLOCKS_MAX} && exec "$0" "$@"`;
    const program = programPath("fills-up.mjs");
    const end = await startCommand("sh", ["-c", limited, process.execPath, program, directory])
      .ended;
    checkRefusals(report(end), FULL_CODES);
    expect([end.code, end.errors]).toEqual([0, ""]);
    expect(end.output).toMatch(/closed\n$/);

    const keys = acknowledged(end);
    expect(keys.length).toBeGreaterThan(0);
    const { counts } = JSON.parse(await run("tells-contents.mjs", [directory])) as {
      counts: Record<string, number>;
    };
    for (const key of keys) expect(counts[key], key).toBe(1);
    for (const count of Object.values(counts)) expect(count).toBe(1);
  });

  /** Runs a program on a small disk that contains a removable filler file. */
  function inSmallDisk(megabytes: number, name: string, ...args: readonly string[]) {
    const script = [
      `mount -t tmpfs -o size=${megabytes}m tmpfs "$1"`,
      'mkdir "$1/data"',
      'head -c 100663296 /dev/zero > "$1/filler"',
      'cd "$1"',
      "shift",
      'exec "$@"',
    ].join(" && ");
    const program = [process.execPath, programPath(name), "data", "filler", ...args];
    return startCommand("unshare", [
      "-rm",
      "sh",
      "-c",
      script,
      "sh",
      scratchDirectory(),
      ...program,
    ]).ended;
  }

  for (const [way, what] of [
    ["next", "can be reopened once there is space"],
    ["this", "recovers automatically once there is space"],
    ["middle", "can be closed during recovery"],
  ] as const) {
    it.skipIf(!mayMount)(`reports STORAGE_FULL on a full disk, and ${what}`, async () => {
      const end = await inSmallDisk(112, "fills-up.mjs", way);
      checkRefusals(report(end), ["STORAGE_FULL"]);
      expect([end.code, end.errors]).toEqual([0, ""]);
      const lines = end.output.split("\n");
      if (way === "this") {
        expect(lines).toEqual(expect.arrayContaining(["codes STORAGE_FULL,served", "ready 200"]));
      }
      const after = new Set([...end.output.matchAll(/^after (.*)$/gm)].map(([, key]) => key));
      expect(after).toContain("written again");
      const keys = acknowledged(end);
      expect(keys.length).toBeGreaterThan(0);
      for (const key of keys) expect(after).toContain(key);
    });
  }

  it.skipIf(!mayMount)("does not spend the last free space on its reserve file", async () => {
    const end = await inSmallDisk(128, "room-for-reserve.mjs");
    expect([end.code, end.errors]).toEqual([0, ""]);
  });

  it.skipIf(!mayMount)("recovers with its peers once their disk has space", async () => {
    const end = await inSmallDisk(160, "fill-up-together.mjs", ...(await freeAddresses(3)));
    expect([end.code, end.errors]).toEqual([0, ""]);
    const { filling, after, missing } = JSON.parse(end.output);
    for (const ends of filling) expect(ends).toEqual(["acknowledged", "STORAGE_FULL"]);
    for (const ends of after) expect(ends).toEqual(["STORAGE_FULL", "acknowledged"]);
    expect(missing).toBe(0);
  });

  it.skipIf(!mayMount)("keeps serving if the log fits but a snapshot does not", async () => {
    const mountPoint = scratchDirectory();
    const script = 'mount -t tmpfs -o size=96m tmpfs "$1" && exec "$2" "$3" "$1"';
    const program = programPath("short-of-room.mjs");
    const args = ["-rm", "sh", "-c", script, "sh", mountPoint, process.execPath, program];
    const end = await startCommand("unshare", args).ended;
    expect([end.code, end.errors]).toEqual([0, ""]);
    expect(JSON.parse(end.output)).toEqual({
      warnings: [{ code: "STORAGE_FULL", action: "retry" }],
      problems: [expect.stringContaining("can be stored: the disk is full")],
      logged: true,
      missing: 0,
    });
  });

  it("rejects an unwritable directory", async () => {
    const directory = join(scratchDirectory(), "data");
    mkdirSync(directory);
    const limited = 'ulimit -f 0 && exec "$0" "$@"';
    const program = programPath("tells-contents.mjs");
    const end = await startCommand("sh", ["-c", limited, process.execPath, program, directory])
      .ended;
    const { error } = JSON.parse(end.output) as { error: Refusal };
    expect(FULL_CODES).toContain(error.code);
    expect(error.message).toContain(directory);
    expect(end.code).toBe(0);
  });
});
