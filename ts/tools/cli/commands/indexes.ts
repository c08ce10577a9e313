/** `raft-kv index`: lists, queries, adds and drops declared indexes. */

import {
  type CheckedIndexView,
  describeProgress,
  type IndexDetails,
  type IndexPageView,
} from "../../../admin/indexes/types.ts";
import type { Json, KeysView } from "../../../admin/types.ts";
import { pause } from "../../../base/flow/deadline.ts";
import { DUPLICATES_MAX, KEYS_PER_DUPLICATE_MAX } from "../../../base/indexes/definition.ts";
import { describeFields, type IndexField, parseField } from "../../../base/indexes/fields.ts";
import { LIST_ENTRIES_MAX } from "../../../base/limits.ts";
import { type Action, runAction } from "../actions.ts";
import { type CliCommand, EXIT, type ExitCode, type Invocation, UsageError } from "../command.ts";
import { CallFailed, withOutcome } from "../connection.ts";
import { count, pluralize } from "../format.ts";
import { StreamProgress } from "../progress.ts";
import type { Column } from "../screen.ts";
import { stdoutClosed } from "../signals.ts";
import { keyAsJson, keyAsWord, readCount, readKey, readValue } from "../words.ts";

const BUILD_POLL_MS = 250;
/** A word that its author may have meant as a `Date`. */
const DATE_LIKE = /^\d{4}-\d\d-\d\d(?:$|[T ]\d)/;
/** In an index, dates sort from this one up to `null`. */
const FIRST_DATE = { $date: "-271821-04-20T00:00:00Z" };

const RANGE = ["start", "end"] as const;
const SELECTION = "KEYSPACE INDEX [TERM]...";

const ACTIONS: ReadonlyMap<string, Action> = new Map<string, Action>([
  ["list", { usage: "[KEYSPACE]", run: listIndexes }],
  ["status", { usage: "KEYSPACE INDEX", run: showIndex }],
  [
    "query",
    { usage: SELECTION, options: [...RANGE, "reverse", "limit", "query"], run: queryIndex },
  ],
  ["count", { usage: SELECTION, options: RANGE, run: countEntries }],
  ["add", { usage: "KEYSPACE INDEX FIELD...", options: ["unique"], run: addIndex }],
  ["drop", { usage: "KEYSPACE INDEX", run: dropIndex }],
]);

export const index: CliCommand = {
  name: "index",
  parameters: "ACTION [ARG]...",
  summary: "list, query, add and drop declared indexes",
  details: [
    "list [KEYSPACE] shows the indexes and the progress of their builds. status KEYSPACE INDEX also names keys that the index omits.",
    "query KEYSPACE INDEX [TERM]... prints the keys whose first fields have these terms, one per line. --start and --end bound the next field. count takes the same selection.",
    'A TERM is written like a key: JSON, or a plain word for a string. The string 5 is \'"5"\', and a date is \'{"$date":"2026-11-25"}\'.',
    "add KEYSPACE INDEX FIELD... builds an index on fields such as owner or address.city, and waits for it. With each:tags or each:items.sku, a key has an entry per array element. The build continues after Ctrl-C. drop KEYSPACE INDEX removes one.",
  ].join("\n\n"),
  options: {
    start: { type: "string", help: "TERM: the lowest term of the next field" },
    end: { type: "string", help: "TERM: the next field's upper bound, exclusive" },
    reverse: { type: "boolean", help: "list from the highest terms to the lowest" },
    limit: { type: "string", help: "N: maximum number of keys (default all)" },
    query: {
      type: "string",
      help: "ARGUMENT: print this query's answer with each key, such as get",
    },
    unique: { type: "boolean", help: "let no two keys have the same terms" },
  },
  run: async (invocation) => runAction(index, ACTIONS, invocation),
};

const COLUMNS: readonly Column<CheckedIndexView>[] = [
  { title: "KEYSPACE", value: ({ keyspace }) => keyspace },
  { title: "INDEX", value: ({ name }) => name },
  { title: "FIELDS", value: ({ fields }) => describeFields(fields) },
  { title: "UNIQUE", value: ({ unique }) => (unique ? "yes" : "no") },
  {
    title: "STATE",
    value: describeProgress,
    colour: ({ isReady }) => (isReady ? "green" : "yellow"),
  },
  {
    title: "OMITTED KEYS",
    right: true,
    value: ({ progress, invalid }) => (progress === 1 ? count(invalid) : "-"),
    colour: ({ invalid }) => (invalid > 0 ? "red" : undefined),
  },
];

async function listIndexes(
  { server, screen, json }: Invocation,
  keyspace?: string,
): Promise<ExitCode> {
  const views = await server.read<CheckedIndexView[]>("indexes", { keyspace });
  if (json) screen.json(views);
  else screen.table(COLUMNS, views, "no indexes");
  return EXIT.good;
}

async function showIndex(
  invocation: Invocation,
  keyspace?: string,
  index?: string,
): Promise<ExitCode> {
  return report(invocation, await invocation.server.read("index/status", { keyspace, index }));
}

function report({ screen, json }: Invocation, details: IndexDetails): ExitCode {
  const { isReady, invalid, invalidKeys, duplicates = [] } = details;
  const code = isReady && invalid === 0 ? EXIT.good : EXIT.degraded;
  if (json) {
    screen.json(details);
    return code;
  }
  screen.table(COLUMNS, [details], "");
  if (duplicates.length > 0) {
    screen.line(
      "The keys on each line have the same terms. Change or delete them, and repeat this command:",
    );
    for (const keys of duplicates) screen.line(keys.map(keyAsJson).join(" "));
    if (duplicates.some((keys) => keys.length === KEYS_PER_DUPLICATE_MAX))
      screen.line(
        `A line has at most ${KEYS_PER_DUPLICATE_MAX} keys. \`raft-kv index query\` lists all keys with a term.`,
      );
    if (duplicates.length === DUPLICATES_MAX)
      screen.line(`These are the first ${DUPLICATES_MAX} groups; more may follow.`);
  } else if (!isReady && details.progress === 1) {
    screen.line("`raft-kv index add` with the same fields checks for duplicates, and lists them.");
  }
  if (invalid === 0) return code;
  screen.line(
    `The index omits ${pluralize(invalid, "key")}, because a field holds something that cannot ` +
      "be a term, such as an object, or has too many elements. Correct or delete these:",
  );
  for (const key of invalidKeys) screen.line(keyAsWord(key));
  if (invalid > invalidKeys.length) screen.line(`and ${count(invalid - invalidKeys.length)} more`);
  return code;
}

async function queryIndex(invocation: Invocation): Promise<ExitCode> {
  const { server, screen, json, options } = invocation;
  let left = readCount("limit", options.limit) ?? Number.POSITIVE_INFINITY;
  const query = typeof options.query === "string" ? readValue(options.query) : undefined;
  const request = { ...(await selectionOf(invocation)), reverse: options.reverse, query };
  let cursor: string | undefined;
  do {
    const limit = Math.min(left, LIST_ENTRIES_MAX);
    const page = await server.call<IndexPageView>("index/list", { ...request, limit, cursor });
    for (const entry of page.entries) {
      if (query !== undefined) screen.line(keyAsJson(entry));
      else screen.line((json ? keyAsJson : keyAsWord)(entry.key));
    }
    left -= page.entries.length;
    cursor = page.cursor ?? undefined;
  } while (cursor !== undefined && left > 0 && !stdoutClosed.aborted);
  return EXIT.good;
}

async function countEntries(invocation: Invocation): Promise<ExitCode> {
  const { server, screen, json } = invocation;
  const counted = await server.call<{ count: number }>(
    "index/count",
    await selectionOf(invocation),
  );
  screen.json(json ? counted : counted.count);
  return EXIT.good;
}

/** The arguments that select entries. @throws UsageError */
async function selectionOf(invocation: Invocation): Promise<Record<string, Json | undefined>> {
  const [, keyspace, index, ...words] = invocation.positionals;
  const prefix: Json[] = [];
  for (const word of words) prefix.push(await readTerm(invocation, prefix, word));
  const bound = async (name: (typeof RANGE)[number]) => {
    const word = invocation.options[name];
    if (word === "") throw new UsageError(`--${name} is empty: give it a term, or leave it out`);
    return typeof word === "string"
      ? [...prefix, await readTerm(invocation, prefix, word)]
      : undefined;
  };
  return { keyspace, index, prefix, start: await bound("start"), end: await bound("end") };
}

/**
 * Reads the term that follows `prefix`. Terms of different types never match, and sort apart, so it
 * refuses a word whose author evidently meant the type that the field has. @throws UsageError
 */
async function readTerm(
  { server, positionals: [, keyspace, index] }: Invocation,
  prefix: readonly Json[],
  word: string,
): Promise<Json> {
  const term = readKey(word);
  const has = async (start: Json, end: Json) => {
    const range = { prefix, start: [...prefix, start], end: [...prefix, end], limit: 1 };
    const page = await server.read<IndexPageView>("index/list", { keyspace, index, ...range });
    return page.entries.length > 0;
  };
  const asString = `'${keyAsJson(word)}' in both quotes`;
  if (term === word && DATE_LIKE.test(word) && (await has(FIRST_DATE, null))) {
    const asDate = `'${keyAsJson({ $date: word })}'`;
    throw new UsageError(`this field holds dates: write ${asDate}, or for a string ${asString}`);
  }
  // A shell strips the quotes from a pasted "42". After strings come bigints, numbers and booleans.
  const isBare = typeof term === "number" || typeof term === "boolean";
  const numbers = { $number: "-Infinity" };
  if (isBare && !(await has(numbers, [])) && (await has("", numbers))) {
    const asBigint = Number.isSafeInteger(term) ? `, or a bigint as '{"$bigint":"${word}"}'` : "";
    throw new UsageError(
      `this field holds no ${typeof term}s: write a string as ${asString}${asBigint}`,
    );
  }
  return term;
}

async function addIndex(
  invocation: Invocation,
  keyspace?: string,
  index?: string,
): Promise<ExitCode> {
  const { server, options, positionals, confirm } = invocation;
  const fields = readFields(positionals.slice(3));
  const kind = options.unique ? "unique index" : "index";
  await confirm(`Add the ${kind} ${index} on ${describeFields(fields)} to ${keyspace}?`);
  const ended = new AbortController();
  const request = { keyspace, index, fields, unique: options.unique };
  const adding = server.callUntilDone<IndexDetails>("index/add", request, ended.signal);
  const showing = showProgress(invocation, ended.signal);
  const details = await Promise.race([adding, showing.then(() => adding)])
    .finally(() => ended.abort())
    .catch(withOutcome);
  await showing;
  const code = report(invocation, details);
  if (await matchesNoKey(invocation, details))
    invocation.errors.line(
      `The index is empty: no key of ${keyspace} has ${fields.length > 1 ? "all of the fields" : "the field"} ${describeFields(fields)}. If a name is misspelt, drop the index and add it again.`,
    );
  return code;
}

/** Whether the keyspace has keys, and a built index has none of them. */
async function matchesNoKey(
  { server }: Invocation,
  { keyspace, name: index, isReady, invalid }: IndexDetails,
): Promise<boolean> {
  if (!isReady || invalid > 0) return false;
  try {
    const page = await server.read<IndexPageView>("index/list", { keyspace, index, limit: 1 });
    if (page.entries.length > 0) return false;
    return (await server.read<KeysView>("keys", { keyspace, limit: 1 })).keys.length > 0;
  } catch (error) {
    // The index has been added, so a failed hint must not fail the command.
    if (error instanceof CallFailed) return false;
    throw error;
  }
}

/** Shows a build's progress until `ended`. @throws if the node stops answering */
async function showProgress(
  { server, errors, json, positionals: [, keyspace, index] }: Invocation,
  ended: AbortSignal,
): Promise<void> {
  const bar = new StreamProgress(errors, json);
  try {
    while (!ended.aborted) {
      try {
        await pause(BUILD_POLL_MS, ended);
        const { progress } = await server.call<IndexDetails>(
          "index/status",
          { keyspace, index },
          ended,
        );
        bar.update(
          progress,
          progress < 1 ? `of ${keyspace} indexed` : "indexed, checking the keys",
        );
      } catch (error) {
        // The request that adds the index reports all other failures.
        if (!ended.aborted && error instanceof CallFailed && error.code === "NO_ANSWER")
          throw error;
      }
    }
  } finally {
    bar.clear();
  }
}

/** Fields may also be separated by commas, as `index list` prints them. @throws UsageError */
function readFields(words: readonly string[]): IndexField[] {
  const fields = words.flatMap((word) => word.split(",")).map((field) => field.trim());
  const odd = fields.find((field) => /^[[{"'“‘]|[\]}"'”’]$/.test(field));
  if (odd === undefined) return fields.filter((field) => field !== "").map(parseField);
  throw new UsageError(
    `write each field as a plain word, such as tenant address.city each:tags, not ${odd}`,
  );
}

async function dropIndex(
  { server, screen, json, confirm }: Invocation,
  keyspace?: string,
  index?: string,
): Promise<ExitCode> {
  await confirm(
    `Drop the index ${index} of ${keyspace}? Its readers will fail, and an application that still declares it rebuilds it at its next start.`,
  );
  const result = await server.call("index/drop", { keyspace, index }).catch(withOutcome);
  if (json) screen.json(result);
  else screen.line(`dropped the index ${index} of ${keyspace}`);
  return EXIT.good;
}
