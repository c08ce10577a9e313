/** Tells from a function's source text whether it can see one of its arguments. */

/**
 * - `"missing"`: the function has no such parameter.
 * - `"unused"`: it has one, whose name occurs nowhere else.
 * - `"used"`: anything else, including every case that the text leaves in doubt.
 */
export type ParameterUse = "missing" | "unused" | "used";

/** Bound and built-in functions hide their parameters, and the others can read any argument. */
const OPAQUE = /\[native code\]|\barguments\b|\beval\b|\\u/;
const NAME = /[\p{ID_Continue}$]+/gu;
const ONLY_NAME = /^[\p{ID_Continue}$]+$/u;
/** What precedes the parameters, unless a method's name is quoted or computed. */
const HEAD = /^[\p{ID_Continue}$\s*]*(\(|=>)/u;

/** `length` would not do, because it leaves out parameters with defaults and rest parameters. */
export function parameterUse(fn: unknown, position: number): ParameterUse {
  const source = Function.prototype.toString.call(fn);
  const parameters = OPAQUE.test(source) ? null : parametersIn(source);
  if (parameters === null || parameters.some((it) => it.startsWith("..."))) return "used";
  const name = parameters[position];
  if (name === undefined) return "missing";
  const isUnused =
    ONLY_NAME.test(name) && source.match(NAME)?.filter((it) => it === name).length === 1;
  return isUnused ? "unused" : "used";
}

/** The text of each parameter, or `null` if a string, comment or pattern could hide a bracket. */
function parametersIn(source: string): string[] | null {
  const [head, opening] = HEAD.exec(source) ?? [];
  if (head === undefined) return null;
  if (opening === "=>") return [head.slice(0, -opening.length).trim()];
  const parameters = [""];
  let depth = 0;
  for (const character of source.slice(head.length)) {
    if ("\"'`/".includes(character)) return null;
    if ("([{".includes(character)) depth++;
    else if (")]}".includes(character) && --depth < 0) break;
    if (character === "," && depth === 0) parameters.push("");
    else parameters[parameters.length - 1] += character;
  }
  return parameters.map((it) => it.trim()).filter((it) => it !== "");
}
