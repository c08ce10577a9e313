/** Gives keys in use their values: of what they have noted themselves, or of what the engine has. */
import { type Committed, type CommittedKey, readCommitted } from "./committed.ts";
import type { LinesContext } from "./lines-context.ts";
import type { LiveKey } from "./live-key.ts";
import { decodedWeight } from "./weight.ts";

type ValuesContext = Pick<LinesContext, "engine" | "group" | "weighed">;

/** See the head of this file. */
export class Values {
  private readonly context: ValuesContext;

  constructor(context: ValuesContext) {
    this.context = context;
  }

  /** Reads the key's value, unless it is here. */
  refresh(key: LiveKey): LiveKey {
    if (!key.isFresh && !this.renew(key)) this.found(key, this.read(key));
    return key;
  }

  /** Makes it anew; `false`: only the engine has it. */
  renew(key: LiveKey): boolean {
    const [before, bytes] = [decodedWeight(), key.checkpoint?.encoded.length ?? 0];
    if (!key.renew()) return false;
    this.context.weighed(key, key.parts?.bytes ?? bytes + decodedWeight() - before);
    return true;
  }

  /** Takes over what the engine has. */
  found(key: LiveKey, committed: Committed): void {
    key.become(committed);
    this.context.weighed(key, committed.bytes);
  }

  /** The key as it is committed. */
  committedKey(key: LiveKey): CommittedKey {
    if (key.first === null) return this.refresh(key);
    key.former ??= this.read(key);
    const { value, size, ends } = key.former;
    return { key: key.key, value, size, ends };
  }

  /** Asks the engine, which may wait for the disk. */
  read({ encoded }: LiveKey): Committed {
    const { engine, group } = this.context;
    return readCommitted(engine, group, encoded);
  }
}
