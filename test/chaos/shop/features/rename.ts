/** The articles' indexed price is renamed and renamed back, while it is raised and listed. */
import { setTimeout as sleep } from "node:timers/promises";
import { type ReadonlyBooks, readCatalog } from "../books.ts";
import { ARTICLES, OPENING_PRICE, priceOf } from "../catalog.ts";
import { anyOf, type Caller, catalogOf, EVERYWHERE, type Feature } from "../feature.ts";
import { writeWithId } from "../writes.ts";
import { compareIndex, scanEach } from "./indexes.ts";

/** The processes of one deployment are about this far apart. */
const DEPLOYMENT_MS_MAX = 3_000;

async function followRollout(caller: Caller, signal: AbortSignal): Promise<void> {
  const catalog = catalogOf(caller);
  const { name, role } = caller;
  const report = (deployment = -1) =>
    catalog.rollout.at("articles").report({ name, deployment, role });
  const wanted = await report(catalog.deployment);
  if (wanted !== catalog.deployment) {
    await catalog.deploy(wanted);
    await report(wanted);
  }
  await sleep(Math.random() * DEPLOYMENT_MS_MAX, undefined, { signal }).catch(() => undefined);
}

async function raisePrice(caller: Caller): Promise<void> {
  const id = caller.newId("raise");
  const article = catalogOf(caller).articles.at(anyOf(ARTICLES));
  await writeWithId(caller, id, (options) => article.raise(id, options));
}

function comparePrices({ articles, byPrice }: ReadonlyBooks["catalog"]): string[] {
  const scanned = scanEach(articles, (article) => [priceOf(article)]);
  return byPrice === null ? [] : compareIndex("the price", byPrice, scanned);
}

/** The next deployment begins only after the index was seen ready, with every process on this one. */
async function listByPrice(caller: Caller): Promise<void> {
  const catalog = catalogOf(caller);
  const { deployment, field } = catalog;
  const read = await caller.shop.kv.snapshot([catalog.articles], (it) => readCatalog(it, catalog));
  for (const text of comparePrices(read)) caller.journal.record("problem", { text });
  if (deployment === undefined || deployment !== catalog.deployment) return;
  if (read.byPrice === null) return caller.reach("find a renamed index not ready");
  if (field === "cents") caller.reach("list by a renamed field");
  const isComplete = await catalog.rollout.at("articles").finish(deployment);
  if (isComplete && field === "price" && deployment > 0) caller.reach("roll a rename back");
}

export const rename: Feature = {
  needsThisBuild: true,
  actions: {
    "raise a price": { pauseMs: 1_000, run: raisePrice },
    "list articles by price": { pauseMs: 3_000, run: listByPrice },
  },
  services: { "follow the rollout": followRollout },
  milestones: {
    "find a renamed index not ready": ["member"],
    "list by a renamed field": EVERYWHERE,
    "roll a rename back": ["member"],
  },
  appliedIds: ({ catalog }) => catalog.articles.values().flatMap(({ raises }) => raises),
  always: {
    *"a rename keeps every price"({ catalog: { articles } }) {
      for (const [name, article] of articles) {
        const hasBoth = "price" in article && "cents" in article;
        if (hasBoth || priceOf(article) !== OPENING_PRICE + article.raises.length)
          yield `${name} is ${JSON.stringify(article)}`;
      }
    },
    "a ready index on a renamed field equals a scan": ({ catalog }) => comparePrices(catalog),
  },
  eventually: {
    *"the index on a renamed field becomes ready"({ catalog }) {
      if (catalog.byPrice === null) yield "it is not";
    },
  },
};
