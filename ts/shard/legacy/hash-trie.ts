/** A legacy shard's entries in hash order. */
import type { KeyIdentity } from "../../base/codec/key.ts";

/** A key with its identity and hashes. */
export interface HashedKey {
  readonly key: unknown;
  readonly identity: KeyIdentity;
  readonly hash: number;
  readonly fingerprint: number;
}

/** A key and its value. Tombstones, which have no value, exist only during transfers. */
export interface Entry extends HashedKey {
  value: unknown;
  size: number;
  /** The shard's change count when this entry last changed. */
  version: number;
  /** See `StateView`. */
  epoch: number;
}

const BITS_PER_LEVEL = 4;
const FANOUT = 1 << BITS_PER_LEVEL;
const TOP_SHIFT = 23;
/** Entries that a leaf holds before it becomes a branch; at the lowest level it just grows. */
const LEAF_ENTRIES_MAX = 12;

class Branch {
  readonly children: (Node | null)[] = new Array<Node | null>(FANOUT).fill(null);
  count = 0;
}

type Leaf = Entry[];
type Node = Branch | Leaf;

/** Called for each entry in order; `false` ends the walk. */
export type Visit = (entry: Entry) => boolean;

/**
 * A trie over the 27-bit hash, with four bits per level and short sorted arrays as leaves.
 *
 * The order (hash, fingerprint, identity) is total and therefore the same on every replica.
 */
export class HashTrie {
  private root: Node | null = null;

  get count(): number {
    return countOf(this.root);
  }

  /** The entry of a key, or `undefined`. */
  find(hash: number, fingerprint: number, identity: KeyIdentity): Entry | undefined {
    let node = this.root;
    let shift = TOP_SHIFT;
    // Faster than `instanceof`, which walks a leaf's prototypes.
    while (node !== null && !Array.isArray(node)) {
      node = node.children[(hash >>> shift) & (FANOUT - 1)] as Node | null;
      shift -= BITS_PER_LEVEL;
    }
    if (node === null) return undefined;
    for (let at = 0; at < node.length; at++) {
      const entry = node[at] as Entry;
      if (entry.hash === hash && entry.fingerprint === fingerprint && entry.identity === identity) {
        return entry;
      }
    }
    return undefined;
  }

  /** Adds an entry whose key is not in the table. */
  insert(entry: Entry): void {
    this.root = insertInto(this.root, entry, TOP_SHIFT);
  }

  /** Removes an entry that is in the table. */
  remove(entry: Entry): void {
    this.root = removeFrom(this.root, entry, TOP_SHIFT);
  }

  /** Visits entries with a hash in [start, end), in order. The table must not change meanwhile. */
  walk(start: number, end: number, visit: Visit): boolean {
    return walkNode(this.root, 0, TOP_SHIFT + BITS_PER_LEVEL, start, end, visit);
  }

  /** Entries with a hash in [start, end), in order. */
  within(start: number, end: number): Entry[] {
    const found: Entry[] = [];
    this.walk(start, end, (entry) => {
      found.push(entry);
      return true;
    });
    return found;
  }
}

function countOf(node: Node | null): number {
  if (node === null) return 0;
  return node instanceof Branch ? node.count : node.length;
}

/** Below zero when `a` comes first; ties beyond 59 bits of hash are broken by the key itself. */
export function compareEntries(a: Entry, b: Entry): number {
  if (a.hash !== b.hash) return a.hash - b.hash;
  if (a.fingerprint !== b.fingerprint) return a.fingerprint - b.fingerprint;
  const [left, right] = [a.identity, b.identity];
  if (typeof left !== typeof right) return typeof left < typeof right ? -1 : 1;
  return left < right ? -1 : left > right ? 1 : 0;
}

function insertInto(node: Node | null, entry: Entry, shift: number): Node {
  if (node === null) return [entry];
  if (node instanceof Branch) {
    const slot = (entry.hash >>> shift) & (FANOUT - 1);
    const child = node.children[slot] as Node | null;
    node.children[slot] = insertInto(child, entry, shift - BITS_PER_LEVEL);
    node.count++;
    return node;
  }
  if (node.length >= LEAF_ENTRIES_MAX && shift >= 0) {
    const branch = new Branch();
    for (const present of node) insertInto(branch, present, shift);
    return insertInto(branch, entry, shift);
  }
  let at = node.length;
  node.push(entry);
  while (at > 0 && compareEntries(node[at - 1] as Entry, entry) > 0) {
    node[at] = node[at - 1] as Entry;
    at--;
  }
  node[at] = entry;
  return node;
}

function removeFrom(node: Node | null, entry: Entry, shift: number): Node | null {
  if (node === null) return null;
  if (node instanceof Branch) {
    const slot = (entry.hash >>> shift) & (FANOUT - 1);
    const child = node.children[slot] as Node | null;
    const before = countOf(child);
    const after = removeFrom(child, entry, shift - BITS_PER_LEVEL);
    node.children[slot] = after;
    node.count -= before - countOf(after);
    return node.count === 0 ? null : node;
  }
  const at = node.indexOf(entry);
  if (at >= 0) node.splice(at, 1);
  return node.length === 0 ? null : node;
}

/** `width` is the number of hash bits below this node, `base` the lowest hash that can be in it. */
function walkNode(
  node: Node | null,
  base: number,
  width: number,
  start: number,
  end: number,
  visit: Visit,
): boolean {
  if (node === null || base >= end || base + 2 ** width <= start) return true;
  if (node instanceof Branch) {
    const below = width - BITS_PER_LEVEL;
    for (let slot = 0; slot < FANOUT; slot++) {
      const child = node.children[slot] as Node | null;
      if (child === null) continue;
      if (!walkNode(child, base + slot * 2 ** below, below, start, end, visit)) return false;
    }
    return true;
  }
  for (let at = 0; at < node.length; at++) {
    const entry = node[at] as Entry;
    if (entry.hash >= start && entry.hash < end && !visit(entry)) return false;
  }
  return true;
}
