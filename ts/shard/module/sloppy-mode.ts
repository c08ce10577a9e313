/**
 * Recognizes queries that must never get a frozen value, because JavaScript would skip their
 * assignments to it instead of throwing.
 */

/** `a.b = c`, `a[b] += c`, `a.b++`, `--a.b` and `delete a.b`. */
const WRITES =
  /(?:\.\s*[\w$]+|\])[\s}]*(?:(?:[-+*/%&|^?]{0,2}|<<|>>>?)=(?![=>])|\+\+|--)|(?:\+\+|--)\s*[\w$]+\s*[.[]|\bdelete\s/;
/** A call of another function of the application, whose source is out of reach. */
const CALLS =
  /(?<!^|[.\w$]|function )(?!(?:if|for|while|switch|catch|function|return|typeof)\b)[a-z_$][\w$]*\(/;
/** A stack trace takes microseconds, and a query may read its value millions of times. */
const TRACES_MAX = 16;

/** Runs `query` on `value`, and tells whether sloppy-mode code that could write to it reads it. */
export function mayWriteSilently(value: object, query: (value: object) => void): boolean {
  const readers = new Set<unknown>();
  let traces = 0;
  const get = (target: object, name: string | symbol): unknown => {
    if (traces++ < TRACES_MAX) for (const reader of sloppyCallersOf(get)) readers.add(reader);
    const part: unknown = Reflect.get(target, name);
    return typeof part === "function" ? part.bind(target) : part;
  };
  try {
    query(new Proxy(value, { get }));
  } catch {
    // Only the readers matter.
  }
  return readers.values().some((reader) => {
    const source = Function.prototype.toString.call(reader);
    return WRITES.test(source) || CALLS.test(source);
  });
}

/** V8's stack trace API reveals a frame's function only in sloppy mode. */
function sloppyCallersOf(callee: (...args: never[]) => unknown): unknown[] {
  const { prepareStackTrace, stackTraceLimit } = Error;
  const trace: { stack?: NodeJS.CallSite[] } = {};
  try {
    Object.assign(Error, { stackTraceLimit: 8, prepareStackTrace: (_: Error, sites: []) => sites });
    Error.captureStackTrace(trace, callee);
    return trace.stack?.flatMap((site) => site.getFunction() ?? []) ?? [];
  } finally {
    Object.assign(Error, { prepareStackTrace, stackTraceLimit });
  }
}
