/** The `backup` option and its variables. */
import { resolve } from "node:path";
import { expect, test } from "vitest";
import {
  type NodeOptions,
  resolveNodeOptions,
} from "../../../../ts/config/options/node-options.ts";

const DAY = 86_400_000;
const backupOf = (backup: unknown, environment: Record<string, string> = {}) =>
  resolveNodeOptions({ backup } as NodeOptions, environment).backup;

test("points are off by default, and otherwise written every minute and kept for three days", () => {
  expect(backupOf(undefined)).toBeUndefined();
  expect(backupOf({ to: "s3://bucket/shop/" })).toEqual({
    to: "s3://bucket/shop",
    every: 60_000,
    keep: 3 * DAY,
  });
  expect(backupOf({ to: "points", every: "1w" })).toEqual({
    to: resolve("points"),
    every: 7 * DAY,
    keep: 7 * DAY,
  });
});

test("each part falls back to its variable, and null ignores them", () => {
  const environment = {
    RAFT_KV_BACKUP_TO: '"s3://bucket/shop"\r',
    RAFT_KV_BACKUP_EVERY: "5 minutes",
    RAFT_KV_BACKUP_KEEP: "1.5d",
  };
  const settings = { to: "s3://bucket/shop", every: 300_000, keep: 1.5 * DAY };
  expect(backupOf(undefined, environment)).toEqual(settings);
  expect(backupOf({ every: 1_000 }, environment)).toEqual({ ...settings, every: 1_000 });
  expect(backupOf(null, environment)).toBeUndefined();
});

test.each([
  ["s3://bucket", {}, "has to be an object"],
  [{}, {}, "RAFT_KV_BACKUP_TO"],
  [undefined, { RAFT_KV_BACKUP_TO: "", RAFT_KV_BACKUP_KEEP: "7d" }, "RAFT_KV_BACKUP_TO"],
  [{ to: "" }, {}, "backup.to"],
  [{ to: "gs://bucket" }, {}, "not a gs: URL"],
  [{ to: "s3://key:hunter2@bucket" }, {}, "takes no credentials"],
  [{ to: "~/points" }, {}, "only a shell expands ~"],
  [{ to: "raft-kv-data/points" }, {}, "outside dataDir"],
  [{ to: "points", interval: "1m" }, {}, "interval"],
  [{ to: "points", every: 60 }, {}, "at least a second"],
  [{ to: "points", keep: 100 }, {}, "at least the time between points"],
  [{ to: "points", keep: "1M" }, {}, "backup.keep"],
  [{ to: "points" }, { RAFT_KV_BACKUP_EVERY: "3600" }, "with its unit"],
])("%j with %j is refused", (backup, environment, message) => {
  expect(() => backupOf(backup, environment)).toThrow(
    expect.objectContaining({ code: "INVALID_OPTION", message: expect.stringContaining(message) }),
  );
  expect(() => backupOf(backup, environment)).not.toThrow("hunter2");
});
