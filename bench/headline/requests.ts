/** The whole request: a session, a rate limit, three reads of models, and sometimes a checkout. */
import { defineModel, type RaftKVFunctions } from "raft-kv";
import type { Customers } from "./checkouts.ts";
import { raftKvLimiter, redisLimiter } from "./parts/limits.ts";
import { type PartUser, type Redis, verify } from "./parts/part.ts";
import { raftKvSessions, redisSessions, type Sessions } from "./parts/sessions.ts";
import { openStock } from "./raft-kv-shop.ts";

const CHECKOUT_SHARE = 0.1;

export const REQUEST_KEYSPACES = ["logins", "allowances", "profiles", "articles"] as const;

function profileOf(user: string) {
  return { user, name: "Ada Lovelace", country: "GB", currency: "GBP", isMember: false };
}

function articleOf(article: string) {
  const tags = ["lighting", "office", "brass"];
  return { article, title: "Brass desk lamp with a green shade", tags, cents: 0 };
}

const Profile = defineModel({
  initial: profileOf,
  commands: { join: (profile) => (profile.isMember = true) },
  queries: { get: (profile) => profile },
});

const Article = defineModel({
  initial: articleOf,
  commands: { price: (article, cents: number) => (article.cents = cents) },
  queries: { get: (article) => article },
});

const PRICE_CENTS = 1999;

/** What an article's page shows. */
type Page = readonly [
  profile: ReturnType<typeof profileOf> | undefined,
  article: ReturnType<typeof articleOf> | undefined,
  left: number | undefined,
];

/** A contender's side of the request, without the checkout. */
export interface Site {
  readonly sessions: Sessions;
  readonly limiter: PartUser;
  /** Stores the profile and the article that have this key. */
  publish(key: string): Promise<unknown>;
  pageOf(user: string, article: string): Promise<Page>;
}

export async function openCatalog(kv: RaftKVFunctions) {
  return {
    profiles: await kv.openKeyspace("profiles", Profile),
    articles: await kv.openKeyspace("articles", Article),
    stock: await openStock(kv),
  };
}

export async function raftKvSite(kv: RaftKVFunctions): Promise<Site> {
  const { profiles, articles, stock } = await openCatalog(kv);
  return {
    sessions: await raftKvSessions(kv, "logins"),
    limiter: await raftKvLimiter(kv, "allowances"),
    publish: (key) => Promise.all([profiles.at(key).join(), articles.at(key).price(PRICE_CENTS)]),
    pageOf: (user, article) =>
      Promise.all([profiles.at(user).get(), articles.at(article).get(), stock.at(article).left()]),
  };
}

export async function redisSite(redis: Redis): Promise<Site> {
  const { reader, write } = redis;
  return {
    sessions: redisSessions(redis, "logins"),
    limiter: await redisLimiter(redis, "allowances"),
    publish(key) {
      const profile = JSON.stringify({ ...profileOf(key), isMember: true });
      const article = JSON.stringify({ ...articleOf(key), cents: PRICE_CENTS });
      return write(["mset", `profile:${key}`, profile, `article:${key}`, article]);
    },
    async pageOf(user, article) {
      const texts = await reader.mget(`profile:${user}`, `article:${article}`, `stock:${article}`);
      return texts.map((text) => JSON.parse(text ?? "null")) as unknown as Page;
    },
  };
}

/** Stores the session, the profile, the article and the stock that have this key. */
export function fillSite(site: Site, customers: Customers, key: string): Promise<unknown> {
  return Promise.all([site.sessions.create(key), site.publish(key), customers.shop.restock(key)]);
}

/**
 * Serves one request, and rejects if an answer is wrong. The session names the user, on whom the
 * limit and the profile depend. Only the checkout waits for the limit.
 */
export async function serveRequest(
  site: Site,
  customers: Customers,
  sessionId: string,
  article: string,
): Promise<void> {
  const session = await site.sessions.get(sessionId);
  const user = session?.user ?? "";
  const [page] = await Promise.all([site.pageOf(user, article), site.limiter.operate(user, "")]);
  const [profile, shown, left = 0] = page;
  const isRight = profile?.isMember === true && shown?.cents === PRICE_CENTS && left > 0;
  verify(isRight && profile?.user === sessionId && shown?.article === article, sessionId, page);
  if (Math.random() < CHECKOUT_SHARE) await customers.buy(article, "atomic", "receipts");
}
