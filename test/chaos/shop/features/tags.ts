/** Articles have tags, and compete for few barcodes. Both indexes have an entry per element. */
import { ARTICLES } from "../catalog.ts";
import {
  anyOf,
  type Caller,
  catalogOf,
  chance,
  EVERYWHERE,
  type Feature,
  hasCode,
  repeated,
} from "../feature.ts";
import { compareIndex, scanEach } from "./indexes.ts";

const TAGS = ["new", "sale", "red", "blue"];
const TAGS_MAX = 4;
const BARCODES = ["4001", "4002", "4003", "4004", "4005"];

/** A tag may occur twice, and then has one entry. */
function retag(caller: Caller): Promise<unknown> {
  const tags = Array.from({ length: Math.random() * (TAGS_MAX + 1) }, () => anyOf(TAGS));
  return catalogOf(caller).articles.at(anyOf(ARTICLES)).setTags(tags);
}

/** Half of the transactions do not take the barcode from its article first. */
async function moveBarcode(caller: Caller): Promise<void> {
  const { articles } = catalogOf(caller);
  const [barcode, to] = [anyOf(BARCODES), anyOf(ARTICLES)];
  const from = chance(0.5) ? (await articles.index("barcode").get(barcode))?.key : undefined;
  try {
    await caller.shop.kv.transaction(async (tx) => {
      if (from !== undefined) await tx.at(articles, from).unlabel(barcode);
      await tx.at(articles, to).label(barcode);
    });
    if (from !== undefined) caller.reach("move a unique element");
  } catch (error) {
    if (!hasCode(error, "UNIQUE_VIOLATION")) throw error;
    caller.reach("be refused a unique element");
  }
}

export const tags: Feature = {
  needsThisBuild: true,
  actions: {
    "tag an article": { pauseMs: 1_500, run: retag },
    "move a barcode": { pauseMs: 1_500, run: moveBarcode },
  },
  milestones: { "move a unique element": EVERYWHERE, "be refused a unique element": EVERYWHERE },
  always: {
    *"indexes on elements equal a scan"({ catalog: { articles, byTag, byBarcode } }) {
      const tagged = scanEach(articles, ({ tags }) => tags);
      const labelled = scanEach(articles, ({ labels }) => labels.map((it) => it.barcode));
      yield* compareIndex("tag", byTag, tagged);
      yield* compareIndex("barcode", byBarcode, labelled);
    },
    "unique elements are unique": ({ catalog: { articles } }) =>
      repeated(articles.values().flatMap(({ labels }) => labels.map((it) => it.barcode))),
  },
};
