/** `raft-kv keys`, `get`, `set`, `delete`, `query` and `command`: keys and values as JSON. */

import { mayBeStore } from "../../../admin/import-export/destination.ts";
import type { Json, KeysView, StoredValue } from "../../../admin/types.ts";
import { messageOf, RaftKVError } from "../../../base/errors.ts";
import { checkDuration } from "../../../base/validation.ts";
import { type CliCommand, EXIT, type Invocation, UsageError } from "../command.ts";
import { CallFailed, withOutcome } from "../connection.ts";
import { RemoteCluster } from "../remote.ts";
import { stdoutClosed } from "../signals.ts";
import { keyAsJson, keyAsWord, readCount, readKey, readValue } from "../words.ts";

const AS_JSON =
  "KEY and ARGUMENT are JSON; a plain word is a string, and malformed JSON is rejected.\n" +
  "Other types are written " +
  'with a tag: {"$bigint":"12"}, {"$bytes":"AQID"},\n' +
  '{"$date":"2026-11-25T00:00:00Z"}, {"$map":[["key","value"]]}, {"$set":[1,2]}.\n' +
  "The string 5 is '\"5\"'. Put an argument that begins with a dash after --.";

/** Builds a command or query request. An omitted argument reaches the module as `undefined`. */
async function callOf(invocation: Invocation): Promise<Readonly<Record<string, Json>>> {
  const [keyspace, word, argument] = invocation.positionals as [string, string, string?];
  const key = readKey(word);
  const call = { keyspace, key, ...(argument !== undefined && { argument: readValue(argument) }) };
  await checkQuotes(invocation, key);
  return call;
}

/**
 * A shell strips the quotes from a pasted `"42"`. Refuses the key that results if only the string
 * exists, because a write would create a second key. @throws UsageError
 */
async function checkQuotes(
  { server, positionals: [keyspace, word = ""] }: Invocation,
  key: Json,
): Promise<void> {
  if (typeof key === "string") return;
  const look = (one: Json) =>
    server.read<StoredValue>("get", { keyspace, key: one }).then(
      ({ found }) => (found ? "found" : "missing"),
      (error: unknown) => {
        if (error instanceof CallFailed && error.code === "INVALID_KEY") return "invalid";
        throw error;
      },
    );
  if ((await look(word)) !== "found") return;
  const state = await look(key);
  if (state === "found") return;
  const hint =
    state === "missing" ? ". To create the other key too, use import or the HTTP API" : "";
  throw new UsageError(
    `${keyspace} has no key ${word}, but it has the string ${keyAsJson(word)}: write ` +
      `'${keyAsJson(word)}' in both quotes${hint}`,
  );
}

/** @throws UsageError */
function readTtl(option: Invocation["options"][string]): number | undefined {
  const ttl = readCount("ttl", option, "a number of milliseconds");
  try {
    return ttl && checkDuration("option --ttl", ttl);
  } catch (error) {
    throw new UsageError(messageOf(error));
  }
}

function noSuchKey(keyspace: string | undefined, word: string | undefined, key: Json): string {
  const isWord = typeof key === "number" || typeof key === "boolean";
  const hint = isWord ? `. That is a ${typeof key}; a string is written '"${word}"'` : "";
  return `raft-kv: there is no key ${word} in ${keyspace}${hint}`;
}

/** Runs one of the store's commands. Another module might take it for one of its own. */
async function changeStore(
  invocation: Invocation,
  question: string,
  key: Json,
  argument: Json,
): Promise<Json> {
  const { server, confirm, positionals } = invocation;
  const [keyspace = ""] = positionals;
  const cluster = await new RemoteCluster(server).describe({ withGroups: false });
  const found = cluster.keyspaces.find(({ name }) => name === keyspace);
  if (found === undefined) {
    const message = `there is no keyspace ${keyspace}; \`raft-kv keyspaces\` lists them`;
    throw new RaftKVError("NO_SUCH_KEYSPACE", message, { keyspace });
  }
  if (!mayBeStore(found)) {
    const message = `keyspace ${keyspace} is not a store: change its keys with \`raft-kv command\``;
    throw new RaftKVError("INVALID_MODULE", message, { keyspace });
  }
  await checkQuotes(invocation, key);
  await confirm(question);
  return server.call<Json>("command", { keyspace, key, argument }).catch(withOutcome);
}

export const get: CliCommand = {
  name: "get",
  parameters: "KEYSPACE KEY",
  summary: "print a key's stored value",
  details: `Shows the stored value without running the keyspace's code. Exits with 1 if there is no\nsuch key.\n\n${AS_JSON}`,
  async run({ server, screen, errors, json, positionals: [keyspace, key] }) {
    const given = { keyspace, key: readKey(key as string) };
    const stored = await server.read<StoredValue>("get", given);
    if (json) screen.json(stored);
    else if (stored.found) screen.json(stored.value);
    else errors.line(noSuchKey(keyspace, key, given.key));
    return stored.found ? EXIT.good : EXIT.failed;
  },
};

export const set: CliCommand = {
  name: "set",
  parameters: "STORE KEY VALUE",
  summary: "write a key of a store",
  options: { ttl: { type: "string", help: "MS: milliseconds until the key expires (no expiry)" } },
  details: `Replaces the key's value and its TTL.\n\n${AS_JSON.replace("ARGUMENT", "VALUE")}`,
  async run(invocation) {
    const { screen, json, options, positionals } = invocation;
    const [store, word, value] = positionals as [string, string, string];
    const ttl = readTtl(options.ttl);
    const key = readKey(word);
    const write = { type: "set", value: readValue(value), ...(ttl && { ttl }) };
    await changeStore(invocation, `Set ${word} in ${store}?`, key, write);
    if (json) screen.json({ set: true });
    return EXIT.good;
  },
};

export const deleteKey: CliCommand = {
  name: "delete",
  parameters: "STORE KEY",
  summary: "delete a key of a store",
  details: `Exits with 1 if there is no such key.\n\n${AS_JSON.replace("and ARGUMENT are", "is")}`,
  async run(invocation) {
    const { screen, errors, json, positionals } = invocation;
    const [store, word] = positionals as [string, string];
    const key = readKey(word);
    const question = `Delete ${word} from ${store}?`;
    const deleted = await changeStore(invocation, question, key, { type: "delete" });
    if (json) screen.json({ deleted });
    else if (!deleted) errors.line(noSuchKey(store, word, key));
    return deleted ? EXIT.good : EXIT.failed;
  },
};

export const query: CliCommand = {
  name: "query",
  parameters: "KEYSPACE KEY [ARGUMENT]",
  summary: "run a query on a key",
  details: AS_JSON,
  async run(invocation) {
    const { server, screen } = invocation;
    screen.json(await server.read<Json>("query", await callOf(invocation)));
    return EXIT.good;
  },
};

export const command: CliCommand = {
  name: "command",
  parameters: "KEYSPACE KEY [ARGUMENT]",
  summary: "run a command on a key",
  details: AS_JSON,
  async run(invocation) {
    const { server, screen, positionals, confirm } = invocation;
    const [keyspace, key] = positionals;
    const call = await callOf(invocation);
    await confirm(`Run the command on ${key} of ${keyspace}?`);
    screen.json(await server.call<Json>("command", call).catch(withOutcome));
    return EXIT.good;
  },
};

export const keys: CliCommand = {
  name: "keys",
  parameters: "KEYSPACE",
  summary: "list a keyspace's keys, one per line",
  options: { limit: { type: "string", help: "N: maximum number of keys (default all)" } },
  details:
    "Keys are listed in hash order, in the form that the other commands read. A string is printed " +
    'as it is, unless it would be read as something else, such as "42". All other keys, and every ' +
    "key with --json, are printed as JSON.",
  async run({ server, screen, json, positionals: [keyspace], options }) {
    let left = readCount("limit", options.limit) ?? Number.POSITIVE_INFINITY;
    for (let from: number | null = 0; from !== null && left > 0 && !stdoutClosed.aborted;) {
      const page: KeysView = await server.call<KeysView>("keys", {
        keyspace,
        from,
        limit: Math.min(left, 1000),
      });
      for (const key of page.keys.slice(0, left)) screen.line((json ? keyAsJson : keyAsWord)(key));
      left -= page.keys.length;
      from = page.next;
    }
    return EXIT.good;
  },
};
