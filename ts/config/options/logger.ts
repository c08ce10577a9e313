/** The `logger` and `logLevel` options. */

/**
 * Receives the node's log messages. pino, winston and `console` are compatible. A pino logger gets
 * structured fields as its first argument; others get them in the text as `name=value`. Exceptions
 * from the logger are ignored.
 */
export interface Logger {
  /** Internal details. */
  debug(message: string): void;
  /** Changes of leaders, members and connections. */
  info(message: string): void;
  /** Conditions that may need an operator's attention. */
  warn(message: string): void;
  /** Permanent failures. */
  error(message: string): void;
}

/** Log levels, least severe first. */
export const LOG_LEVELS = ["debug", "info", "warn", "error"] as const;

/** The severity of a log message. */
export type LogLevel = (typeof LOG_LEVELS)[number];
