/** Nobody is given what was computed before its key, or its tag, was made missing (docs/sessions-and-caches.md). */
import { type Cache, openCache } from "../../../ts/parts/index.ts";
import type { Errand, Site } from "../errands/errands.ts";
import { LEASE_MS, Part } from "./part.ts";

const KEYS: readonly string[] = ["a", "b", "c"];
const TAG = "all";
const LIFETIME_MS = 1_500;
const COMPUTE_MS_MAX = 3_000;

/** See the head of this file. An entry is the version of the source that it was computed from. */
export class CacheErrands extends Part<Cache> {
  readonly name = "cache";
  private version = 0;
  /** The version that each key was last made missing for. */
  private readonly fresh = new Map<string, number>();

  all(): Errand[] {
    const some = () => this.errands.chance.pick(KEYS)!;
    const wrap = this.errand("wrap", 200, (cache, site) => this.wrap(cache, site, some()));
    return [
      ...[wrap, wrap, wrap],
      this.errand("get", 100, (cache) => this.read(some(), (key) => cache.get(key))),
      this.errand("delete", 600, (cache) => this.change([some()], ([key]) => cache.delete(key!))),
      this.errand("invalidate", 1_500, (cache) => this.change(KEYS, () => cache.invalidate(TAG))),
      this.errand("clear", 4_000, (cache) => this.change(KEYS, () => cache.clear())),
    ];
  }

  async finish(): Promise<void> {
    const wrap = (cache: Cache, site: Site) =>
      Promise.all(KEYS.map((key) => this.wrap(cache, site, key)));
    await this.errands.succeed(this.errand("last wrap", 0, wrap));
  }

  protected open({ kv }: Site): Promise<Cache> {
    const policy = { maxShards: 3, maxKeysPerShard: 2 };
    return openCache(this.name, { kv, lease: LEASE_MS, lifetime: LIFETIME_MS, policy });
  }

  private wrap(cache: Cache, site: Site, key: string): Promise<void> {
    const compute = async () => {
      const { version } = this;
      await this.time.pause(site.owner, COMPUTE_MS_MAX * this.errands.chance.random() ** 4);
      return version;
    };
    return this.read(key, () => cache.wrap(key, compute, { tags: [TAG] }));
  }

  private async read(
    key: string,
    ask: (key: string) => Promise<number | undefined>,
  ): Promise<void> {
    const fresh = this.fresh.get(key) ?? 0;
    const found = (await ask(key)) ?? fresh;
    if (found < fresh) throw new Error(`${key} has version ${found} after ${fresh}`);
  }

  private async change(
    keys: readonly string[],
    makeMissing: (keys: readonly string[]) => Promise<void>,
  ): Promise<void> {
    const version = ++this.version;
    await makeMissing(keys);
    for (const key of keys) this.fresh.set(key, Math.max(version, this.fresh.get(key) ?? 0));
  }
}
