/** The articles, whose price is renamed and renamed back by one deployment after another. */
import { defineModel, type KeyspaceOf, type RaftKVFunctions } from "raft-kv";
import { z } from "zod";
import type { Role } from "./journal.ts";

export const ARTICLES = Array.from({ length: 24 }, (_, at) => `article ${at}`);
export const OPENING_PRICE = 100;

/** The name of the price in the even and the odd deployments. */
export const PRICE_FIELDS = ["price", "cents"] as const;
export type PriceField = (typeof PRICE_FIELDS)[number];

/** An article of either release. */
const AnyArticle = z.object({
  price: z.int().optional(),
  cents: z.int().optional(),
  /** The IDs of the writes that have each added one to the price. */
  raises: z.array(z.string()),
  tags: z.array(z.string()),
  labels: z.array(z.object({ barcode: z.string() })),
});

export type ArticleValue = z.infer<typeof AnyArticle>;

export function priceOf({ price, cents }: Pick<ArticleValue, PriceField>): number {
  return price ?? cents ?? Number.NaN;
}

function articleModel(field: PriceField) {
  const former = field === "price" ? "cents" : "price";
  return defineModel({
    // The source text of the two releases is the same.
    version: field,
    schema: AnyArticle.refine((article) => field in article && !(former in article)),
    initial: (_name: string) => ({ [field]: OPENING_PRICE, raises: [], tags: [], labels: [] }),
    upgrade(stored: ArticleValue): ArticleValue {
      if (field in stored) return stored;
      const { [former]: price, ...rest } = stored;
      return { ...rest, [field]: price } as ArticleValue;
    },
    commands: {
      raise(article, id: string) {
        article[field] = priceOf(article) + 1;
        article.raises.push(id);
      },
      setTags: {
        input: z.array(z.string().min(1)),
        run: (article, tags) => void Object.assign(article, { tags }),
      },
      label(article, barcode: string) {
        if (!article.labels.some((it) => it.barcode === barcode)) article.labels.push({ barcode });
      },
      unlabel(article, barcode: string) {
        article.labels = article.labels.filter((it) => it.barcode !== barcode);
      },
    },
    queries: { get: { output: AnyArticle, run: (article) => article } },
    indexes: {
      tag: [{ each: "tags" }],
      barcode: { fields: [{ each: "labels.barcode" }], unique: true },
      // Each release declares only its own.
      ...({ [field]: [field] } as { price: ["price"]; cents: ["cents"] }),
    },
  });
}

interface Report {
  readonly name: string;
  readonly deployment: number;
  readonly role: Role;
}

/** Paces the deployments: the next begins when every process runs the current one. */
const Rollout = defineModel({
  initial: (_name: "articles") => ({ wanted: 0, running: {} as Record<string, number> }),
  commands: {
    /** Returns the deployment that the process should run. */
    report(rollout, { name, deployment, role }: Report) {
      rollout.running[name] = deployment;
      // A client may declare the second release's index only after a member has.
      const isIndexNew = rollout.wanted === 1 && !Object.values(rollout.running).includes(1);
      return role === "client" && isIndexNew ? 0 : rollout.wanted;
    },
    /** Returns whether this deployment was complete. */
    finish(rollout, deployment: number) {
      const all = [rollout.wanted, ...Object.values(rollout.running)];
      const isComplete = all.every((it) => it === deployment);
      if (isComplete) rollout.wanted++;
      return isComplete;
    },
  },
  queries: { wanted: (rollout) => rollout.wanted },
});

const POLICY = { minShards: 2, maxShards: 2 };

function fieldOf(deployment: number): PriceField {
  return PRICE_FIELDS[deployment % 2] as PriceField;
}

function openArticles(kv: RaftKVFunctions, deployment: number) {
  const options = { policy: POLICY, ordered: true };
  return kv.openKeyspace("articles", articleModel(fieldOf(deployment)), options);
}

/** One process's release of the articles. Every process starts with the first, as in a rollback. */
export class Catalog {
  /** It calls through whichever release is bound. */
  readonly articles: Awaited<ReturnType<typeof openArticles>>;
  readonly rollout: KeyspaceOf<typeof Rollout>;
  /** The number of the deployment that runs here, unless one is in progress or has failed. */
  deployment: number | undefined = 0;
  private readonly kv: RaftKVFunctions;

  private constructor(kv: RaftKVFunctions, handles: Pick<Catalog, "articles" | "rollout">) {
    this.kv = kv;
    this.articles = handles.articles;
    this.rollout = handles.rollout;
  }

  static async open(kv: RaftKVFunctions): Promise<Catalog> {
    const [articles, rollout] = await Promise.all([
      openArticles(kv, 0),
      kv.openKeyspace("rollout", Rollout, { policy: { maxShards: 1 } }),
    ]);
    return new Catalog(kv, { articles, rollout });
  }

  /** The price's name, and that of its index, in the release that runs here. */
  get field(): PriceField | undefined {
    return this.deployment === undefined ? undefined : fieldOf(this.deployment);
  }

  async deploy(deployment: number): Promise<void> {
    this.deployment = undefined;
    await openArticles(this.kv, deployment);
    this.deployment = deployment;
  }
}
