/** Output to different kinds of application logger. */

import { Writable } from "node:stream";
import pino from "pino";
import { expect, test, vi } from "vitest";
import { resolveNamesInFields } from "../../../../ts/config/logging/engine-names.ts";
import {
  CONSOLE_MESSAGES_MAX,
  CONSOLE_WINDOW_MS,
  consoleLogger,
  NodeLog,
} from "../../../../ts/config/logging/node-log.ts";
import type { Logger } from "../../../../ts/config/options/logger.ts";
import { parseEngineLog } from "../../../../ts/replica/host/engine-log.ts";

const FIELDS = {
  component: "engine",
  group: "kv_0",
  text: 'a "b" c',
  voters: ["x", "y"],
  count: 3,
};
const TEXT = 'engine: said group=kv_0 text="a \\"b\\" c" voters=x,y count=3';

function collecting(): { logger: Logger; lines: string[] } {
  const lines: string[] = [];
  const take = (level: string) => (message: string) => lines.push(`${level} ${message}`);
  const logger = {
    ...{ debug: take("debug"), info: take("info") },
    ...{ warn: take("warn"), error: take("error") },
  };
  return { logger, lines };
}

test("a console-like logger receives one string", () => {
  const { logger, lines } = collecting();
  new NodeLog(logger, "info").write("info", "said", FIELDS);
  expect(lines).toEqual([`info ${TEXT}`]);
});

test("application text cannot add a line or control the terminal", () => {
  const { logger, lines } = collecting();
  const typed = "ada\u001b[2J\n\u202eforged";
  new NodeLog(logger, "info").write("warn", typed, { key: "\u009b" });
  const write = (line: string) => lines.push(JSON.parse(line).msg);
  new NodeLog(pino({}, { write }), "info").write("warn", typed);
  const escaped = "ada\\u001b[2J\\n\\u202eforged";
  expect(lines).toEqual([`warn ${escaped} key=\\u009b`, escaped]);
});

test("pino receives structured fields", () => {
  const lines: Record<string, unknown>[] = [];
  const write = (chunk: Buffer, _encoding: string, done: () => void) => {
    lines.push(JSON.parse(String(chunk)));
    done();
  };
  const logger = pino({}, new Writable({ write })).child({ service: "shop" });
  const log = new NodeLog(logger, "info");
  log.write("warn", "said", FIELDS);
  log.write("error", "plain");
  expect(lines).toEqual([
    expect.objectContaining({ level: 40, msg: "said", service: "shop", ...FIELDS }),
    expect.objectContaining({ level: 50, msg: "plain", service: "shop" }),
  ]);
});

test("messages below the level are dropped from the logger and from dumps", () => {
  const { logger, lines } = collecting();
  const log = new NodeLog(logger, "warn");
  for (const level of ["debug", "info", "warn", "error"] as const) log.write(level, level);
  expect(lines).toEqual(["warn warn", "error error"]);
  expect(log.recent.lines.map((line) => line.message)).toEqual(["warn", "error"]);
});

test("a logger's exception is contained and recorded for dumps", () => {
  const fail = () => {
    throw new Error("disk full");
  };
  const log = new NodeLog({ debug: fail, info: fail, warn: fail, error: fail }, "info");
  log.write("info", "said");
  const kept = log.recent.lines.map((line) => line.message);
  expect(kept).toEqual(["said", "the application's logger threw"]);
});

test("engine messages use group and node names", () => {
  const { message, fields } = parseEngineLog(
    '{"target":"raft_kv_engine::elections","message":"won","group":7,"votes_for":0,"to":9,"voters":"{1, 22}","ms":3}',
  );
  expect(message).toBe("won");
  const names = { group: (id: number) => `group ${id}`, node: (id: number) => `node-${id}` };
  expect(resolveNamesInFields(fields, names)).toEqual({
    ...{ component: "engine", group: "group 7", votesFor: "none", to: "node-9" },
    ...{ voters: ["node-1", "node-22"], ms: 3 },
  });
});

test("an unparsable engine message is logged verbatim", () => {
  expect(parseEngineLog("{no")).toEqual({ message: "{no", fields: {} });
});

test("the default logger writes warnings and errors to stderr with a rate limit", () => {
  vi.useFakeTimers();
  const warned = vi.spyOn(console, "warn").mockReturnValue();
  const failed = vi.spyOn(console, "error").mockReturnValue();
  try {
    const log = new NodeLog(consoleLogger("node-a"), "debug");
    for (const level of ["debug", "info", "warn", "error"] as const)
      log.write(level, "said", FIELDS);
    expect(warned.mock.calls).toEqual([[expect.stringMatching(/^\S+Z raft-kv node-a \[WARN\] /)]]);
    expect(failed.mock.calls).toEqual([[expect.stringMatching(/^\S+Z raft-kv node-a \[ERROR\] /)]]);
    expect(String(warned.mock.calls[0])).toContain(TEXT);
    for (let line = 0; line < 1_000; line++) log.write("warn", "again");
    expect(warned).toHaveBeenCalledTimes(CONSOLE_MESSAGES_MAX);
    expect(warned.mock.lastCall?.[0]).toContain("suppressed");
    vi.advanceTimersByTime(CONSOLE_WINDOW_MS);
    log.write("warn", "later");
    expect(warned.mock.lastCall?.[0]).toMatch(/later$/);
  } finally {
    vi.restoreAllMocks();
    vi.useRealTimers();
  }
});

test("a logger's rejected promise is contained", async () => {
  const fail = () => Promise.reject(new Error("down"));
  const log = new NodeLog({ debug: fail, info: fail, warn: fail, error: fail }, "info");
  log.write("info", "said");
  await vi.waitFor(() => expect(JSON.stringify(log.recent)).toMatch(/logger threw/));
});
