/** Backup files round-trip, and all corruption is detected. */

import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { open } from "node:fs/promises";
import { join } from "node:path";
import * as fc from "fast-check";
import { beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { serializeManifest } from "../../../ts/backup/format.ts";
import { openBackup, verifyBackup } from "../../../ts/backup/open.ts";
import type { BackupSource, EntryChunk, Registration } from "../../../ts/backup/ports.ts";
import { saveBackup } from "../../../ts/backup/writing/save.ts";
import { encodeValue } from "../../../ts/base/codec/value.ts";
import { RaftKVError } from "../../../ts/base/errors.ts";
import { HASH_END } from "../../../ts/base/limits.ts";
import { needsUnix } from "../../platform.ts";
import { expectCode } from "../node/support/errors.ts";
import { scratchDirectory } from "../process/support/programs.ts";

const KEYSPACES = ["carts", "visits"].map((name) => ({
  name,
  policy: { maxShards: 4 },
  replicas: 3,
}));
const RANGES = [0, 1000, HASH_END / 2, HASH_END];

/** A source with chunks of varying length. `hinder` injects faults. */
class Shards implements BackupSource {
  readonly hinder: (keyspace: string, start: number, piece: number) => void;
  private readonly open_ = new Map<string, { keyspace: string; start: number; piece: number }>();
  private begun = 0;
  /** Chunks per range. */
  readonly pieces = 3;

  constructor(hinder: Shards["hinder"] = () => undefined) {
    this.hinder = hinder;
  }

  async describe() {
    const keyspaces = KEYSPACES.map((keyspace) => ({ ...keyspace, shards: [] }));
    return { clusterName: "shop", clusterId: "id", keyspaces };
  }

  async open({ name: keyspace }: Registration, start: number) {
    const reading = `${++this.begun}`;
    this.open_.set(reading, { keyspace, start, piece: 0 });
    const end = RANGES.find((limit) => limit > start) as number;
    const about = { shard: `${keyspace}_${start}`, node: "node-a", at: new Date(0).toISOString() };
    return { reading, start, end, index: 7, keys: 6, ...about };
  }

  async next(reading: string): Promise<EntryChunk | null> {
    const state = this.open_.get(reading);
    if (state === undefined) throw new RaftKVError("NO_LEADER", "ended");
    const { keyspace, start, piece } = state;
    this.hinder(keyspace, start, piece);
    state.piece++;
    if (piece === this.pieces) return null;
    return {
      count: piece + 1,
      entries: encodeValue(`${keyspace} ${start} `.repeat(20 * piece + 1)),
    };
  }

  async close(reading: string) {
    this.open_.delete(reading);
  }
}

async function contents(directory: string): Promise<Buffer> {
  const backup = await openBackup(directory);
  const parts: Uint8Array[] = [];
  for (const keyspace of backup.view.keyspaces) {
    for await (const { entries } of backup.chunks(keyspace)) parts.push(entries);
  }
  await backup.close();
  return Buffer.concat(parts);
}

let files: Map<string, Buffer>;
let entries: Buffer;

/** A copy of the whole backup that a test may damage. */
function copy(): string {
  const directory = scratchDirectory();
  for (const [name, bytes] of files) writeFileSync(join(directory, name), bytes);
  return directory;
}

/** Expects the backup to be refused, with the name of the file. */
async function expectDamaged(directory: string, file: string): Promise<string> {
  const { message } = await expectCode(() => verifyBackup(directory), "BACKUP_DAMAGED");
  expect(message).toContain(join(directory, file));
  return message;
}

beforeAll(async () => {
  const whole = join(scratchDirectory(), "whole");
  await saveBackup(new Shards(), whole);
  const names = readdirSync(whole).sort();
  files = new Map(names.map((name) => [name, readFileSync(join(whole, name))]));
  entries = await contents(whole);
});

/** Makes `sync` fail on all file handles until the test ends. */
async function failSyncs(error: Error): Promise<void> {
  const handle = await open(import.meta.filename);
  const sync = vi.spyOn(Object.getPrototypeOf(handle), "sync");
  onTestFinished(() => sync.mockRestore());
  sync.mockRejectedValue(error);
  await handle.close();
}

test("a backup fails if fsync fails", async () => {
  await failSyncs(Object.assign(new Error("i/o error"), { code: "EIO" }));
  const directory = join(scratchDirectory(), "backup");
  await expectCode(() => saveBackup(new Shards(), directory), "BACKUP_FAILED");
});

test("a backup is written where file handles cannot sync, as under Yarn's Plug'n'Play", async () => {
  await failSyncs(new Error("Method not implemented."));
  const directory = join(scratchDirectory(), "backup");
  await saveBackup(new Shards(), directory);
  expect(await contents(directory)).toEqual(entries);
});

test("the manifest describes the written files", async () => {
  const directory = copy();
  const view = await verifyBackup(directory);
  expect(view).toMatchObject({ clusterName: "shop", keys: 36, hashVersion: 1, formatVersion: 1 });
  const [carts, visits] = view.keyspaces.map(({ file }) => file);
  expect(view.keyspaces).toMatchObject([
    { ...KEYSPACES[0], keys: 18, file: expect.stringMatching(/^1-carts\..*entries$/) },
    { ...KEYSPACES[1], keys: 18, file: expect.stringMatching(/^2-visits\..*entries$/) },
  ]);
  for (const { ranges } of view.keyspaces) {
    expect(ranges.map(({ start, end }) => [start, end])).toEqual([
      [0, 1000],
      [1000, HASH_END / 2],
      [HASH_END / 2, HASH_END],
    ]);
    expect(ranges[0]).toMatchObject({ index: 7, keys: 6, node: "node-a" });
  }
  expect([...files.keys()]).toEqual([carts, visits, "backup.json"]);
});

test("only the owner can read a backup", async (context) => {
  needsUnix(context, "file modes");
  const parent = scratchDirectory();
  chmodSync(parent, 0o755);
  const directory = join(parent, "daily", "today");
  await saveBackup(new Shards(), directory);
  const names = readdirSync(directory);
  const modes = () => {
    const paths = [directory, ...names.map((name) => join(directory, name))];
    return new Set(paths.map((path) => (statSync(path).mode & 0o7777).toString(8)));
  };
  expect([names.length, modes()]).toEqual([3, new Set(["700", "600"])]);
  mkdirSync(join(parent, "usual"));
  expect(statSync(join(parent, "daily")).mode).toBe(statSync(join(parent, "usual")).mode);

  // The modes left by older releases, and deliberate group access.
  const open = (folder: number, file: number) => {
    for (const name of names) chmodSync(join(directory, name), file);
    chmodSync(directory, folder);
  };
  open(0o755, 0o644);
  await verifyBackup(directory);
  expect(modes()).toEqual(new Set(["700", "600"]));
  open(0o750, 0o640);
  await verifyBackup(directory);
  expect(modes()).toEqual(new Set(["750", "640"]));
});

describe("verification names the damaged file:", () => {
  test("any changed byte", async () => {
    const names = [...files.keys()];
    await fc.assert(
      fc.property(
        fc.constantFrom(...names),
        fc.double({ min: 0, max: 1, noNaN: true, maxExcluded: true }),
        fc.integer({ min: 1, max: 255 }),
        async (name, part, change) => {
          const directory = copy();
          const bytes = Buffer.from(files.get(name) as Buffer);
          const at = Math.floor(bytes.length * part);
          const isBlank = () => /[ \t\r\n]/.test(String.fromCharCode(bytes[at] as number));
          const wasBlank = isBlank();
          bytes[at] = (bytes[at] as number) ^ change;
          // Changed whitespace in the manifest is not damage.
          fc.pre(name !== "backup.json" || !wasBlank || !isBlank());
          writeFileSync(join(directory, name), bytes);
          const message = await expectDamaged(directory, name);
          if (name !== "backup.json") expect(message).toMatch(/at byte \d+/);
        },
      ),
      { numRuns: 200 },
    );
  });

  test("truncation and trailing bytes", async () => {
    for (const [name, { length }] of files) {
      // The manifest is complete without its final line break.
      const last = name === "backup.json" ? length - 2 : length - 1;
      for (const left of [0, 1, 15, 16, length >> 1, length - 17, last]) {
        const directory = copy();
        truncateSync(join(directory, name), left);
        const message = await expectDamaged(directory, name);
        expect(message).toMatch(/truncated|not valid JSON|checksum/);
      }
      const directory = copy();
      writeFileSync(join(directory, name), Buffer.concat([files.get(name) as Buffer, entries]));
      await expectDamaged(directory, name);
    }
  });

  test("a missing or swapped file", async () => {
    for (const name of files.keys()) {
      const directory = copy();
      rmSync(join(directory, name));
      expect(await expectDamaged(directory, name)).toContain("is missing");
    }
    const directory = copy();
    const [carts = "", visits = ""] = files.keys();
    writeFileSync(join(directory, carts), files.get(visits) as Buffer);
    await expectDamaged(directory, carts);
    await expectDamaged(join(directory, "nothing"), "backup.json");
  });

  test("an unknown format version is not reported as damage", async () => {
    const directory = copy();
    const view = await verifyBackup(directory);
    writeFileSync(join(directory, "backup.json"), serializeManifest({ ...view, formatVersion: 3 }));
    const error = await expectCode(() => verifyBackup(directory), "BACKUP_FAILED");
    expect(error.action).toBe("fix");
  });
});

describe("while saving", () => {
  test("a failed or aborted backup leaves nothing that looks complete", async () => {
    const parent = scratchDirectory();
    const directory = join(parent, "backup");
    const stuck = new Shards((keyspace) => {
      if (keyspace === "visits") throw new RaftKVError("DATA_CLONE", "too large");
    });
    await expectCode(() => saveBackup(stuck, directory), "DATA_CLONE");
    const ending = new AbortController();
    const slow = new Shards((keyspace, start) => {
      expect(existsSync(join(directory, "backup.json"))).toBe(false);
      if (keyspace === "visits" && start > 0) ending.abort();
    });
    await expectCode(() => saveBackup(slow, directory, { signal: ending.signal }), "ABORTED");
    const odd = { onProgress: () => expect.unreachable() };
    await expectCode(() => saveBackup(new Shards(), directory, odd), "BACKUP_FAILED");
    expect(readdirSync(parent)).toEqual([]);
  });

  test("a non-empty directory is left untouched, and an empty one is used", async () => {
    const directory = scratchDirectory();
    await saveBackup(new Shards(), directory);
    const before = readdirSync(directory);
    await expectCode(() => saveBackup(new Shards(), directory), "INVALID_ARGUMENT");
    expect(readdirSync(directory)).toEqual(before);
    const file = join(directory, "backup.json");
    await expectCode(() => saveBackup(new Shards(), join(file, "below")), "BACKUP_FAILED");
  });

  test("a symbolic link is followed, and a dangling one is rejected", async (context) => {
    needsUnix(context, "symbolic links");
    const around = scratchDirectory();
    const [real, link] = [join(around, "real"), join(around, "link")];
    symlinkSync(real, link);
    await expectCode(() => saveBackup(new Shards(), link), "BACKUP_FAILED");
    mkdirSync(real);
    await saveBackup(new Shards(), link);
    expect([await contents(link), await contents(real)]).toEqual([entries, entries]);
    expect(readdirSync(around).sort()).toEqual(["link", "real"]);
  });

  test("the files of a killed backup do not block the next", async () => {
    const directory = copy();
    rmSync(join(directory, "backup.json"));
    await saveBackup(new Shards(), directory);
    expect(await contents(directory)).toEqual(entries);
  });

  test("progress reaches 1, and only the selected keyspaces are saved", async () => {
    const seen: number[] = [];
    const directory = join(scratchDirectory(), "one");
    const view = await saveBackup(new Shards(), directory, {
      keyspaces: ["visits", "visits"],
      onProgress: ({ step, keyspace, done }) => {
        expect([step, keyspace]).toEqual(["save", "visits"]);
        seen.push(done);
      },
    });
    expect(view.keyspaces.map(({ name }) => name)).toEqual(["visits"]);
    expect(seen.at(-1)).toBe(1);
    expect(new Set(seen).size).toBeGreaterThan(RANGES.length);
    expect(seen).toEqual([...seen].sort((a, b) => a - b));
    const wrong = { keyspaces: ["visit"] };
    const error = await expectCode(
      () => saveBackup(new Shards(), `${directory}-2`, wrong),
      "NO_SUCH_KEYSPACE",
    );
    expect(error.message).toContain("Did you mean visits?");
  });
});
