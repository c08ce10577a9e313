/** A store with indexes: a unique insert, a page and `setMany`. Redis has scripts and sorted sets. */
import { openStore } from "raft-kv";
import { keyAt } from "../data.ts";
import type { DataSet } from "../scenarios.ts";
import { type Part, type PartUser, unusedKey, verify } from "./part.ts";

const OWNERS = 100;
const PAGE_ENTRIES = 50;
const KEYS_PER_CALL = 100;

/** The keys are the user and the entry of the address. */
const INSERT_SCRIPT = `if not redis.call("SET", KEYS[2], KEYS[1], "NX") then
  return redis.error_reply("taken")
end
return redis.call("SET", KEYS[1], ARGV[1])`;

/** The members of the sorted set are "OWNER KEY". */
const PAGE_SCRIPT = `local keys = redis.call("ZRANGE", KEYS[1], "[" .. ARGV[1] .. " ", "(" .. ARGV[1] .. "!",
  "BYLEX", "LIMIT", 0, ${PAGE_ENTRIES})
for at, member in ipairs(keys) do keys[at] = string.sub(member, #ARGV[1] + 2) end
return redis.call("MGET", unpack(keys))`;

/** The keys are the two indexes and then the values. Each value has its JSON, owner and time. */
const SET_MANY_SCRIPT = `for at = 3, #KEYS do
  local key, first = KEYS[at], 3 * (at - 3)
  local old = redis.call("SET", key, ARGV[first + 1], "GET")
  if old then redis.call("ZREM", KEYS[1], string.match(old, '^{"owner":"(.-)"') .. " " .. key) end
  redis.call("ZADD", KEYS[1], 0, ARGV[first + 2] .. " " .. key)
  redis.call("ZADD", KEYS[2], ARGV[first + 3], key)
end
return #KEYS - 2`;

type User = { readonly email: string; readonly text: string };
type Device = { readonly owner: string; readonly seenAt: number; readonly text: string };

function ownerAt(number: number): string {
  return `owner-${number % OWNERS}`;
}

function randomOwner(): string {
  return ownerAt(Math.floor(Math.random() * OWNERS));
}

function inserter(insert: (key: string, user: User) => Promise<unknown>): PartUser {
  const fill = (key: string, text: string) => insert(key, { email: `${key}@example.com`, text });
  return { fill, operate: (key, text) => fill(unusedKey(key), text) };
}

export const uniqueInsert: Part = {
  async onRaftKv(kv, name) {
    const indexes = { email: { fields: ["email"], unique: true } };
    const users = await openStore({ kv, name, indexes });
    return inserter((key, user) => users.set(key, user));
  },
  async onRedis({ write, load }, name) {
    const script = await load(INSERT_SCRIPT);
    return inserter((key, user) => {
      const keys = [`${name}:${key}`, `${name}-email:${user.email}`];
      return write(["evalsha", script, 2, ...keys, JSON.stringify(user)]);
    });
  },
};

function pager(
  set: (key: string, device: Device) => Promise<unknown>,
  pageOf: (owner: string) => Promise<readonly Device[]>,
): PartUser {
  let filled = 0;
  return {
    fill: (key, text) => set(key, { owner: ownerAt(filled++), seenAt: 0, text }),
    async operate() {
      const owner = randomOwner();
      const page = await pageOf(owner);
      verify(page.length === PAGE_ENTRIES && page.at(-1)?.owner === owner, owner, page.length);
    },
  };
}

export const indexPage: Part = {
  async onRaftKv(kv, name) {
    const devices = await openStore<Device>({ kv, name, indexes: { owner: ["owner"] } });
    const byOwner = devices.index("owner");
    return pager(
      (key, device) => devices.set(key, device),
      async (owner) => {
        const { entries } = await byOwner.list({ prefix: [owner], limit: PAGE_ENTRIES });
        return entries.map(({ value }) => value);
      },
    );
  },
  async onRedis({ reader, write, load }, name) {
    const [script, index] = [await load(PAGE_SCRIPT), `${name}-owner`];
    return pager(
      (key, device) =>
        Promise.all([
          write(["set", `${name}:${key}`, JSON.stringify(device)]),
          write(["zadd", index, 0, `${device.owner} ${name}:${key}`]),
        ]),
      async (owner) => {
        const texts = (await reader.evalsha(script, 1, index, owner)) as string[];
        return texts.map((text) => JSON.parse(text));
      },
    );
  },
};

function bulkWriter(
  data: DataSet,
  setMany: (entries: readonly (readonly [string, Device])[]) => Promise<unknown>,
): PartUser {
  const entryOf = (key: string, text: string) =>
    [key, { owner: randomOwner(), seenAt: Date.now(), text }] as const;
  return {
    fill: (key, text) => setMany([entryOf(key, text)]),
    operate(_key, text) {
      const first = Math.floor(Math.random() * data.keys);
      const keyOf = (at: number) => keyAt(data, (first + at) % data.keys);
      return setMany(Array.from({ length: KEYS_PER_CALL }, (_, at) => entryOf(keyOf(at), text)));
    },
  };
}

export const setMany: Part = {
  async onRaftKv(kv, name, data) {
    const indexes = { owner: ["owner"], seenAt: ["seenAt"] } as const;
    const devices = await openStore<Device>({ kv, name, indexes });
    return bulkWriter(data, (entries) => devices.setMany(entries));
  },
  async onRedis({ write, load }, name, data) {
    const script = await load(SET_MANY_SCRIPT);
    return bulkWriter(data, async (entries) => {
      const keys = [`${name}-owner`, `${name}-seenAt`, ...entries.map(([key]) => `${name}:${key}`)];
      const values = entries.flatMap(([, it]) => [JSON.stringify(it), it.owner, it.seenAt]);
      const count = await write(["evalsha", script, keys.length, ...keys, ...values]);
      verify(count === entries.length, name, count);
    });
  },
};
