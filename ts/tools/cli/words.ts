/** Reads keys, values and numbers from command-line words, and prints keys that read back. */
import { parseJson, REPLACEMENT_CHARACTER } from "../../admin/input.ts";
import type { Json } from "../../admin/types.ts";
import { escapeCharacter, escapeControls, toPrintableJson } from "../../base/escape.ts";
import { VALUE_NESTING_MAX } from "../../base/limits.ts";
import { UsageError } from "./command.ts";

/** Enough for any value (a `$map` takes three JSON levels), yet safe to serialize. */
const JSON_NESTING_MAX = 4 * VALUE_NESTING_MAX;

/** Any object, array or string, also truncated or in the single quotes that cmd.exe passes on. */
const JSON_LIKE_ARGUMENT = /^\s*['‘]?(?:[{"“]|\[(?![\w ]+\] *\w))/;
/**
 * Keys are never objects, so `{user}:1` is a string, and so are `[::1]` and `[eu]:1`. `{:12}` is
 * what a shell leaves of a tag, and `[1, 2...` is a key that a message has cut short.
 */
const JSON_LIKE_KEY =
  /^\s*['‘]?(?:["“]|\{\s*["'$:]|\[.*(?:\.{3}|…)$|\[\s*["']|\[(?![\da-f]*:[\da-f:.]*\]).*\]['’]?\s*$)/is;
/** Covers the valid JSON that `JSON_LIKE_KEY` does not. Cheaper than an attempt to parse. */
const MAYBE_JSON = /^(?:true|false|null|\{\s*\}|(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][-+]?\d+)?)$/;

/** Characters that print as nothing, or as a space, so that two keys would look the same. */
const INVISIBLE = /(?! )[\p{Default_Ignorable_Code_Point}\p{Cf}\p{Zs}]/gu;

/** Reads a key. @throws UsageError */
export function readKey(word: string): Json {
  return wordAsJson(word, JSON_LIKE_KEY);
}

/** Reads a value, or the argument of a command or query. @throws UsageError */
export function readValue(word: string): Json {
  return wordAsJson(word, JSON_LIKE_ARGUMENT);
}

/** Reads an option that takes a positive integer. `60.000` is a thousand to some. @throws UsageError */
export function readCount(
  name: string,
  option: string | boolean | undefined,
  kind = "a number",
): number | undefined {
  if (option === undefined) return undefined;
  const digits = String(option).trim();
  if (/^\d+$/.test(digits) && Number(digits) >= 1) return Number(digits);
  throw new UsageError(`--${name} takes ${kind} from 1, in digits alone: no separator or unit`);
}

/** Formats a key so that `readKey` returns it, as a plain word if possible. */
export function keyAsWord(key: Json): string {
  return typeof key === "string" && isPlainWord(key) ? key : keyAsJson(key);
}

/** Formats a key as JSON. An argument must not contain the replacement character itself. */
export function keyAsJson(key: Json): string {
  return escapeInvisible(toPrintableJson(key)).replaceAll(REPLACEMENT_CHARACTER, "\\ufffd");
}

function escapeInvisible(text: string): string {
  return text.replace(INVISIBLE, (found) => found.split("").map(escapeCharacter).join(""));
}

function isPlainWord(text: string): boolean {
  const isVisible =
    text !== "" && text.trim() === text && escapeInvisible(escapeControls(text)) === text;
  if (!isVisible || text.startsWith("-") || text.includes(REPLACEMENT_CHARACTER)) return false;
  return !JSON_LIKE_KEY.test(text) && !MAYBE_JSON.test(text);
}

/** Parses JSON, or treats a plain word as a string. @throws UsageError */
function wordAsJson(word: string, looksLikeJson: RegExp): Json {
  const explain = (reason: string) =>
    `${word.slice(0, 60)} looks like JSON but is invalid (${reason}). Quote it for the shell, ` +
    `as '{"limit":2}', or pass a string in double quotes, as '"[text]"'`;
  let json: Json;
  try {
    json = parseJson(word, explain);
  } catch (error) {
    const { cause, message } = error as Error;
    if (cause instanceof SyntaxError && !looksLikeJson.test(word)) return word;
    throw new UsageError(escapeControls(message));
  }
  // A hash such as 1234e56, or a version such as 1.10, would not survive as a number.
  if (typeof json === "number" && String(json) !== word.trim()) {
    const shown = word.trim().slice(0, 60);
    throw new UsageError(
      `${shown} is ambiguous: write the number as ${json}, or the string as '"${shown}"'`,
    );
  }
  checkNesting(json, 0);
  return json;
}

/** `JSON.stringify` overflows the stack on deep nesting. */
function checkNesting(json: Json, depth: number): void {
  if (typeof json !== "object" || json === null) return;
  if (depth >= JSON_NESTING_MAX) {
    throw new UsageError(
      `the JSON is nested too deep: a value has ${VALUE_NESTING_MAX} levels at most`,
    );
  }
  for (const part of Object.values(json)) checkNesting(part, depth + 1);
}
