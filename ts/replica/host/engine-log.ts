/** Parses the engine's JSON log messages. */

/** The structured fields of a log message. */
export type LogFields = Readonly<Record<string, unknown>>;

/** A parsed log message. */
export interface EngineLogMessage {
  readonly message: string;
  readonly fields: LogFields;
}

/** Derives the component from a tracing target: "raft_kv_journal::writer" gives "journal". */
function component(target: string): string {
  const [crate = target] = target.split("::");
  return crate.replace("raft_kv_", "");
}

function camelCase(name: string): string {
  return name.replace(/_(\w)/g, (_, letter: string) => letter.toUpperCase());
}

/** Parses a log message. Malformed input becomes the message text. */
export function parseEngineLog(text: string): EngineLogMessage {
  try {
    const { target, message, ...rest } = JSON.parse(text);
    const fields = Object.entries(rest).map(([name, value]) => [camelCase(name), value]);
    return {
      message: String(message),
      fields: { component: component(String(target)), ...Object.fromEntries(fields) },
    };
  } catch {
    return { message: text, fields: {} };
  }
}
