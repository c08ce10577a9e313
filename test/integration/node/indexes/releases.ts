/** Releases of an application that renames the field `mail` to `email`. */
import { defineModel, type RaftKVNode } from "../../../../ts/index.ts";
import { lifecycleOf } from "../support/internals.ts";

export const PATIENT = { retry: 30 };
export const BY_EMAIL = { fields: ["email"], unique: true } as const;

export interface OldUser {
  mail?: string;
  city?: string;
  visits: number;
  notes?: Map<number, string>;
}

export interface User extends Omit<OldUser, "mail"> {
  email?: string;
}

export function renamed(user: OldUser | User): User {
  if (!("mail" in user)) return user;
  const { mail, ...rest } = user;
  if (mail === "unreadable") throw new Error("not an address");
  return { ...rest, email: mail };
}

export const Old = defineModel({
  initial: (_key: string | number): OldUser => ({ visits: 0 }),
  commands: {
    address: (user, mail: string) => (user.mail = mail),
    visit: (user) => ++user.visits,
    assign: (user, fields: Partial<OldUser>) => void Object.assign(user, fields),
    remind(_user, ms: number, context) {
      context.endsAt = context.now + 10 * ms;
      context.alarms = { reminder: context.now + ms };
    },
  },
  queries: { get: (user) => user, endsAt: (_user, _: undefined, { endsAt }) => endsAt },
  alarm: (user) => void user.visits++,
});

/** All models that it returns have an `upgrade` with the same source text. */
export function newRelease(convert: (user: OldUser | User) => User = renamed) {
  return defineModel({
    initial: (_key: string | number): User => ({ visits: 0 }),
    upgrade: (user: OldUser | User) => convert(user),
    commands: {
      address: (user, email: string) => (user.email = email),
      visit: (user) => ++user.visits,
      remove: (_user, _: undefined, context) => context.delete(),
    },
    queries: { get: (user) => user, endsAt: (_user, _: undefined, { endsAt }) => endsAt },
    alarm: (user) => void user.visits++,
    indexes: { email: BY_EMAIL, city: ["city"] },
  });
}

export const New = newRelease();

/** Gives the keys from 0 on an address and a city, in the old shape. */
export async function fillOld({ kv }: Pick<RaftKVNode, "kv">, count: number, name = "users") {
  const users = await kv.openKeyspace(name, Old);
  for (let from = 0; from < count; from += 1_000) {
    const keys = Array.from({ length: Math.min(1_000, count - from) }, (_, at) => from + at);
    await Promise.all(
      keys.map((key) => users.at(key).assign({ mail: `${key}@`, city: "Oslo" }, PATIENT)),
    );
  }
  return users;
}

/** The number of changes that the node's replicas of a keyspace have applied. */
export function changesOf(node: RaftKVNode, name = "users"): number {
  const { shards } = lifecycleOf(node).gateway().keyspaces.get(name);
  return shards.values().reduce((sum, { changes }) => sum + changes, 0);
}

/** Whether this node's directory records a completed conversion of a keyspace. */
export function isVerified(node: RaftKVNode, name = "users"): boolean {
  const { upgrades, directory } = lifecycleOf(node).gateway().keyspaces;
  return upgrades.isVerified(directory!.keyspaces.get(name)!);
}
