/** Recent log messages for `sysdump`. */

/** Log messages retained for a system dump. */
const RECENT_LOG_MESSAGES_MAX = 200;

/** A log message. */
export interface LogLine {
  /** In ISO 8601. */
  readonly at: string;
  readonly level: "debug" | "info" | "warn" | "error";
  readonly message: string;
}

/** A bounded buffer of the node's latest log messages. */
export class RecentLog {
  private readonly buffer: LogLine[] = [];

  /** Oldest first. */
  get lines(): readonly LogLine[] {
    return this.buffer;
  }

  /** Appends a message, dropping the oldest if the buffer is full. */
  add(level: LogLine["level"], message: string): void {
    if (this.buffer.length >= RECENT_LOG_MESSAGES_MAX) this.buffer.shift();
    this.buffer.push({ at: new Date().toISOString(), level, message });
  }
}
