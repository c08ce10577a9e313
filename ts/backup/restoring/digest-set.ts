/** Sets of keys or terms in bounded memory. */
import { hash } from "node:crypto";

/** The members that fit in a table of 48 MiB. */
export const DIGESTS_MAX = 3_000_000;

/** The words of a digest that a set stores. Two members of a full set collide with odds of 1e-16. */
const WORDS = 3;
const LOAD_MAX = 0.75;

/** Stands for a key or term. */
export type Digest = Buffer;

export function digestOf(content: string | Uint8Array): Digest {
  return hash("sha256", content, "buffer");
}

/**
 * Divides all digests into as many parts as `count` members need to fit in one set each. Returns a
 * test for each part.
 */
export function partsFor(count: number): ((digest: Digest) => boolean)[] {
  // The margin covers the parts' random sizes.
  const parts = Math.max(1, Math.ceil(count / (0.99 * DIGESTS_MAX)));
  const partOf = (digest: Digest) => digest.readUInt32LE(4 * WORDS) % parts;
  return Array.from({ length: parts }, (_, part) => (digest) => partOf(digest) === part);
}

/** A hash table outside the JavaScript heap, whose size does not depend on the members' lengths. */
export class DigestSet {
  size = 0;
  /** A slot is empty if its last word is 0. */
  private words = new Int32Array(WORDS * 1024);

  has(digest: Digest): boolean {
    return this.words[this.slotOf(...wordsOf(digest)) + 2] !== 0;
  }

  /** Returns `false` if it was a member already. */
  add(digest: Digest): boolean {
    if (this.size * WORDS >= this.words.length * LOAD_MAX) this.grow();
    const isNew = this.insert(...wordsOf(digest));
    if (isNew) this.size++;
    return isNew;
  }

  private insert(first: number, second: number, last: number): boolean {
    const { words } = this;
    const at = this.slotOf(first, second, last);
    if (words[at + 2] !== 0) return false;
    [words[at], words[at + 1], words[at + 2]] = [first, second, last];
    return true;
  }

  /** The position of a digest, or of the empty slot where it belongs. */
  private slotOf(first: number, second: number, last: number): number {
    const { words } = this;
    for (let at = ((first >>> 0) * WORDS) % words.length; ; at = (at + WORDS) % words.length) {
      if (words[at + 2] === 0) return at;
      if (words[at] === first && words[at + 1] === second && words[at + 2] === last) return at;
    }
  }

  private grow(): void {
    const old = this.words;
    this.words = new Int32Array(2 * old.length);
    for (let at = 0; at < old.length; at += WORDS)
      if (old[at + 2] !== 0)
        this.insert(old[at] as number, old[at + 1] as number, old[at + 2] as number);
  }
}

function wordsOf(digest: Digest): [number, number, number] {
  return [digest.readInt32LE(0), digest.readInt32LE(4), digest.readInt32LE(8) | 1];
}
