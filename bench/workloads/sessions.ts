/** Session store throughput, compared with connect-redis. */
import { promisify } from "node:util";
import type { SessionData } from "express-session";
import { openSessionStore } from "raft-kv/express-session";
import { openSessions, type Sessions } from "raft-kv/parts";
import { KEYS, keyOf } from "../contenders/contender.ts";
import {
  compareWithPackage,
  type Operations,
  type RedisPackage,
} from "../contenders/redis-packages.ts";
import type { Workload } from "../suite.ts";

/** The session data. */
const LOGIN = { user: "ada@example.com", theme: "dark", visits: 0 };
const LIFETIME_MS = 3_600_000;

/** The session operations of a request handler. */
interface Requests<Session> {
  create(id: string): Promise<unknown>;
  load(id: string): Promise<Session>;
  change(id: string, session: Session, visits: number): Promise<unknown>;
  touch(id: string, session: Session): Promise<unknown>;
}

/** The functions of a store that express-session calls. */
interface Store {
  get(id: string, callback: (error: unknown, session?: SessionData | null) => void): void;
  set(id: string, session: SessionData, callback: (error?: unknown) => void): void;
  touch(id: string, session: SessionData, callback: (error?: unknown) => void): void;
}

/** The client of connect-redis. */
interface RedisClient {
  connect(): Promise<unknown>;
  on(event: "error", listener: () => void): void;
  destroy(): void;
}

async function operationsOf<Session>(requests: Requests<Session>): Promise<Operations> {
  await Promise.all(Array.from({ length: KEYS }, (_, at) => requests.create(keyOf(at))));
  return {
    "load and change": async (turn) => {
      const id = keyOf(turn);
      await requests.change(id, await requests.load(id), turn);
    },
    "load and touch": async (turn) => {
      const id = keyOf(turn);
      await requests.touch(id, await requests.load(id));
    },
  };
}

function ofPart(sessions: Sessions<typeof LOGIN>): Promise<Operations> {
  return operationsOf({
    create: (id) => sessions.create(id, LOGIN),
    load: (id) => sessions.get(id),
    change: (id, _session, visits) => sessions.update(id, { visits }),
    touch: (id) => sessions.touch(id),
  });
}

function ofStore(store: Store): Promise<Operations> {
  const get = promisify(store.get.bind(store));
  const save = promisify(store.set.bind(store));
  const cookie = { originalMaxAge: LIFETIME_MS, httpOnly: true, path: "/" };
  const expiring = () => ({ ...cookie, expires: new Date(Date.now() + LIFETIME_MS) });
  return operationsOf({
    create: (id) => save(id, { ...LOGIN, cookie: expiring() }),
    load: async (id) => (await get(id)) as SessionData,
    change: (id, session, visits) => save(id, Object.assign(session, { visits })),
    touch: promisify(store.touch.bind(store)),
  });
}

const connectRedis: RedisPackage = {
  name: "connect-redis",
  async connect(peers, port) {
    const { createClient } = peers.load("redis") as { createClient(options: object): RedisClient };
    // The package exports nothing to `require`, which can still load its file.
    const { RedisStore } = peers.load("./node_modules/connect-redis/dist/connect-redis.js") as {
      RedisStore: new (options: object) => Store;
    };
    const client = createClient({ socket: { host: "127.0.0.1", port } });
    client.on("error", () => {});
    await client.connect();
    const operations = await ofStore(new RedisStore({ client }));
    return { operations, close: () => client.destroy() };
  },
};

export const sessions: Workload = {
  name: "sessions",
  title: "durable sessions on one node, vs connect-redis",
  run: (context) =>
    compareWithPackage(context, connectRedis, async (kv) => ({
      sessions: await ofPart(await openSessions("logins", { kv, lifetime: LIFETIME_MS })),
      "via express-session": await ofStore(await openSessionStore("sessions", { kv })),
    })),
};
