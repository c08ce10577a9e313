/** Finds in a function's source text the variables that it may take from outside. */

const NAME = String.raw`[\p{ID_Start}$_][\p{ID_Continue}$]*`;
const NAMES = new RegExp(NAME, "gu");
/** A name and its properties, unless it is a property itself or starts a string. */
const PATH = new RegExp(
  String.raw`(?<![\p{ID_Continue}$"']|(?<!\.\.)\.)${NAME}(?:\??\.${NAME})*`,
  "gu",
);
/** The function's own name, and the keys in object literals and patterns. */
const LABEL = new RegExp(String.raw`^[\p{ID_Continue}$\s]*(?=\()|(?<=[{,]\s*)${NAME}\s*:`, "gu");
const KEYWORDS: ReadonlySet<string> = new Set(
  "const else false for function if in let new null of return true typeof undefined".split(" "),
);

/** Each pattern captures names up to the first default. Their scope ends at one of `ends`. */
const BINDING = String.raw`(?:const|let|var)\b\s*(${NAME}|[{[][^=\]}]*)`;
const DECLARATIONS = [
  { pattern: /^\(([^()=]*)/g, ends: "" },
  { pattern: /\(([^()=]*)(?:=[^()]*)?\)\s*=>/g, ends: ",;" },
  { pattern: new RegExp(String.raw`(${NAME})\s*=>`, "gu"), ends: ",;" },
  { pattern: new RegExp(String.raw`\b${BINDING}`, "gu"), ends: "" },
  { pattern: new RegExp(String.raw`\bfor\s*\(\s*${BINDING}`, "gu"), ends: ";}" },
];

/**
 * Each path is a variable and the properties that follow it, such as `["config", "rate"]`. Where the
 * text leaves doubt, as for words in comments, a name counts as such a variable.
 */
export function outerPathsIn(source: string): string[][] {
  const text = source.replace(LABEL, "");
  const scopes = DECLARATIONS.flatMap(({ pattern, ends }) =>
    [...text.matchAll(pattern)].map(({ index: start, 1: declared = "" }) => ({
      names: new Set(declared.replace(/\/.*/s, "").match(NAMES)),
      start,
      end: endOf(text, start, ends),
    })),
  );
  const isOwn = (name: string, at: number) =>
    KEYWORDS.has(name) || scopes.some((it) => it.start <= at && at < it.end && it.names.has(name));
  return [...text.matchAll(PATH)].flatMap(({ index, 0: written }) => {
    const path = written.split(/\??\./);
    return isOwn(path[0] as string, index) ? [] : [path];
  });
}

/** The bracket that closes around `start`, or the first of `ends` that no further one encloses. */
function endOf(text: string, start: number, ends: string): number {
  let depth = 0;
  for (let at = start; at < text.length; at++) {
    const character = text.charAt(at);
    if ("([{".includes(character)) depth++;
    else if (")]}".includes(character)) depth--;
    if (depth < 0 || (depth === 0 && ends.includes(character))) return at;
  }
  return text.length;
}
