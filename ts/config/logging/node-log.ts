/** A node's log output. */
import { isPromise } from "node:util/types";
import { escapeControls } from "../../base/escape.ts";
import type { LogFields } from "../../replica/host/engine-log.ts";
import { LOG_LEVELS, type Logger, type LogLevel } from "../options/logger.ts";
import { LogRateLimiter } from "./rate-limit.ts";
import { RecentLog } from "./recent-log.ts";

/** Hook failures logged per `HOOK_LOG_WINDOW_MS`. */
export const HOOK_LOG_MESSAGES_MAX = 10;
/** Rate-limit window for logging hook failures. */
const HOOK_LOG_WINDOW_MS = 10_000;
/** Messages per level written to standard error per `CONSOLE_WINDOW_MS`. */
export const CONSOLE_MESSAGES_MAX = 20;
/** Rate-limit window for messages to standard error. */
export const CONSOLE_WINDOW_MS = 10_000;

interface Pino {
  bindings(): unknown;
  info(fields: LogFields, message: string): void;
}

/** Recognizes pino by its `bindings` method. */
function isPino(logger: object): logger is Record<LogLevel, Pino["info"]> & Pino {
  return typeof (logger as Partial<Pino>).bindings === "function";
}

/** Formats a message and its fields as one line. Both may quote what a visitor typed. */
function formatMessage(message: string, fields: LogFields): string {
  const { component, ...rest } = fields;
  const begin = component === undefined ? message : `${component}: ${message}`;
  const named = Object.entries(rest).map(([name, value]) => ` ${name}=${formatValue(value)}`);
  return escapeControls(begin + named.join(""));
}

function formatValue(value: unknown): string {
  if (Array.isArray(value)) return value.map(formatValue).join(",");
  const text = typeof value === "string" ? value : JSON.stringify(value);
  return /[\s"=]/.test(text) ? JSON.stringify(text) : text;
}

/** Writes to the application's logger, and buffers recent messages for system dumps. */
export class NodeLog {
  readonly recent = new RecentLog();
  private readonly hookLimiter = new LogRateLimiter(HOOK_LOG_MESSAGES_MAX, HOOK_LOG_WINDOW_MS);
  private readonly logger: Logger | null;
  private readonly minLevel: number;

  /** Messages less severe than `level` are dropped. */
  constructor(logger: Logger | null, level: LogLevel) {
    this.logger = logger;
    this.minLevel = LOG_LEVELS.indexOf(level);
  }

  /** Logs a hook failure. Rate-limited, because a hook may fail on every call. */
  writeHookFailure(message: string, redacted: string): void {
    const line = this.hookLimiter.next();
    if (line === undefined) return;
    const fields: LogFields = {
      ...(line.leftOut > 0 ? { leftOut: line.leftOut } : {}),
      ...(line.isLast ? { further: `suppressed for up to ${HOOK_LOG_WINDOW_MS / 1000} s` } : {}),
    };
    this.write("warn", message, fields, redacted);
  }

  /** Logs a message. If it may contain keys or values, pass `redacted` for use in system dumps. */
  write(level: LogLevel, message: string, fields: LogFields = {}, redacted = message): void {
    if (LOG_LEVELS.indexOf(level) < this.minLevel) return;
    const text = formatMessage(message, fields);
    this.recent.add(level, redacted === message ? text : formatMessage(redacted, fields));
    const { logger } = this;
    if (logger === null) return;
    // Its exception may quote the message.
    const failed = () => this.recent.add("warn", "the application's logger threw");
    try {
      const given: unknown = isPino(logger)
        ? logger[level](fields, escapeControls(message))
        : logger[level](text);
      if (isPromise(given)) given.catch(failed);
    } catch {
      failed();
    }
  }
}

/**
 * The default logger, which writes warnings and errors to stderr. It is rate-limited because
 * console writes can block the application.
 */
export function consoleLogger(node: string): Logger {
  const nothing = () => undefined;
  return {
    debug: nothing,
    info: nothing,
    warn: limited("warn", node),
    error: limited("error", node),
  };
}

function limited(level: "warn" | "error", node: string): (message: string) => void {
  const limit = new LogRateLimiter(CONSOLE_MESSAGES_MAX, CONSOLE_WINDOW_MS);
  return (message) => {
    const line = limit.next();
    if (line === undefined) return;
    const last = line.isLast ? " (further messages are suppressed for a few seconds)" : "";
    const time = new Date().toISOString();
    console[level](`${time} raft-kv ${node} [${level.toUpperCase()}] ${message}${last}`);
  };
}
