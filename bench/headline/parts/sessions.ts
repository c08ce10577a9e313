/** Loads a session, and updates it one time in ten. Redis has the commands of connect-redis. */
import type { RaftKVFunctions } from "raft-kv";
import { openSessions } from "raft-kv/parts";
import { type Part, type PartUser, type Redis, TTL_MS, verify } from "./part.ts";

const UPDATE_SHARE = 0.1;

type Session = { readonly user: string; readonly theme: string; readonly seenAt: number };

export interface Sessions {
  /** The session's user has the same ID as the session. */
  create(id: string): Promise<unknown>;
  get(id: string): Promise<Session | undefined>;
  /** Also renews the TTL. Resolves with whether the session exists. */
  update(id: string, session: Session): Promise<boolean>;
}

function sessionOf(id: string): Session {
  return { user: id, theme: "dark", seenAt: 0 };
}

export async function raftKvSessions(kv: RaftKVFunctions, name: string): Promise<Sessions> {
  const sessions = await openSessions<Session>(name, { kv, lifetime: TTL_MS });
  return {
    create: (id) => sessions.create(id, sessionOf(id)),
    get: (id) => sessions.get(id),
    update: (id, { seenAt }) => sessions.update(id, { seenAt }),
  };
}

export function redisSessions({ reader, write }: Redis, name: string): Sessions {
  const save = (id: string, session: Session, condition: "NX" | "XX") =>
    write(["set", `${name}:${id}`, JSON.stringify(session), "PX", TTL_MS, condition]);
  return {
    create: (id) => save(id, sessionOf(id), "NX"),
    get: async (id) => JSON.parse((await reader.get(`${name}:${id}`)) ?? "null") ?? undefined,
    update: async (id, session) => (await save(id, session, "XX")) === "OK",
  };
}

function userOf(store: Sessions): PartUser {
  return {
    fill: (id) => store.create(id),
    async operate(id) {
      const session = await store.get(id);
      verify(session?.user === id, id, session);
      if (session === undefined || Math.random() >= UPDATE_SHARE) return;
      verify(await store.update(id, { ...session, seenAt: Date.now() }), id, false);
    },
  };
}

export const sessions: Part = {
  onRaftKv: async (kv, name) => userOf(await raftKvSessions(kv, name)),
  onRedis: async (redis, name) => userOf(redisSessions(redis, name)),
};
