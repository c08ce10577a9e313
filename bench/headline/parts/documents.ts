/** Reads or changes a model's document of 1 KB. Redis stores JSON, which a script changes. */
import { defineModel, type RaftKVFunctions } from "raft-kv";
import { type Part, type PartUser, type Redis, verify } from "./part.ts";

const LINES = 10;

const ADD_SCRIPT = `local cart = cjson.decode(redis.call("GET", KEYS[1]))
local line = cart.lines[ARGV[1] + 1]
line.units = line.units + 1
cart.cents = cart.cents + line.cents
redis.call("SET", KEYS[1], cjson.encode(cart))
return line.units`;

function cartOf(key: string) {
  return {
    key,
    customer: { name: "Ada Lovelace", email: "ada@example.com", isVerified: true },
    address: { street: "12 St James's Square", city: "London", country: "GB" },
    cents: 0,
    lines: Array.from({ length: LINES }, (_, at) => ({
      article: `article-${at}`,
      title: `Brass desk lamp, model ${at}`,
      units: 0,
      cents: 1999,
    })),
  };
}

type Cart = ReturnType<typeof cartOf>;

const CartModel = defineModel({
  initial: cartOf,
  commands: {
    add(cart, at: number) {
      const line = cart.lines[at];
      if (line === undefined) throw new Error("no such line");
      cart.cents += line.cents;
      return ++line.units;
    },
  },
  queries: { get: (cart) => cart },
});

interface Carts {
  create(key: string): Promise<unknown>;
  get(key: string): Promise<Cart | undefined>;
  /** Adds a unit to a line, and resolves with its units. */
  add(key: string, at: number): Promise<unknown>;
}

async function raftKvCarts(kv: RaftKVFunctions, name: string): Promise<Carts> {
  const carts = await kv.openKeyspace(name, CartModel);
  return {
    create: (key) => carts.at(key).add(0),
    get: (key) => carts.at(key).get(),
    add: (key, at) => carts.at(key).add(at),
  };
}

async function redisCarts({ reader, write, load }: Redis, name: string): Promise<Carts> {
  const script = await load(ADD_SCRIPT);
  return {
    create: (key) => write(["set", `${name}:${key}`, JSON.stringify(cartOf(key))]),
    get: async (key) => JSON.parse((await reader.get(`${name}:${key}`)) ?? "null"),
    add: (key, at) => write(["evalsha", script, 1, `${name}:${key}`, at]),
  };
}

/** Each operation is either a read of the whole document or a change of one line. */
export function documents(readShare: number): Part {
  const userOf = (carts: Carts): PartUser => ({
    fill: (key) => carts.create(key),
    async operate(key) {
      if (Math.random() < readShare) {
        const cart = await carts.get(key);
        verify(cart?.key === key && cart.lines.length === LINES, key, cart);
      } else {
        const units = await carts.add(key, Math.floor(Math.random() * LINES));
        verify(Number(units) >= 1, key, units);
      }
    },
  });
  return {
    hasModel: true,
    onRaftKv: async (kv, name) => userOf(await raftKvCarts(kv, name)),
    onRedis: async (redis, name) => userOf(await redisCarts(redis, name)),
  };
}
