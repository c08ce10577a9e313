/** Normalizes `RAFT_KV_*` environment variables, for nodes and the command line alike. */

/** Environment variables by name, like `process.env`. */
export type Environment = Readonly<Record<string, string | undefined>>;

const CASE_INSENSITIVE = /_(LOG_LEVEL|DURABILITY)$/;
const CREDENTIAL = /_(SECRET|TOKEN|TLS_\w+)$/;

/**
 * Removes surrounding whitespace and one pair of matching quotes. `docker --env-file` keeps quotes,
 * Windows files leave a carriage return, and mounted secrets end with a line break.
 */
export function unquote(text: string): string {
  const trimmed = text.trim();
  return /^(["']).*\1$/s.test(trimmed) ? trimmed.slice(1, -1).trim() : trimmed;
}

/**
 * The normalized value of a variable, or `undefined` if it is unset or blank. A blank credential
 * is returned unchanged so that it fails validation instead of turning authentication off.
 */
export function readVariable(environment: Environment, name: string): string | undefined {
  const literal = environment[name];
  if (!literal) return undefined;
  const value = unquote(literal);
  if (value === "") return CREDENTIAL.test(name) ? literal : undefined;
  return CASE_INSENSITIVE.test(name) ? value.toLowerCase() : value;
}
