/** Network partitions of a test cluster. */
import type { ClusterNode } from "./node.ts";

/** The blocked links between nodes. Each link is directional. */
export class Partitions {
  /** For each node, the nodes that it cannot reach. */
  private readonly unreached = new Map<ClusterNode, Set<ClusterNode>>();

  reaches(from: ClusterNode, to: ClusterNode): boolean {
    return this.unreached.get(from)?.has(to) !== true;
  }

  /** Blocks all links from `from` to `to`. */
  block(from: readonly ClusterNode[], to: readonly ClusterNode[]): void {
    for (const node of from) {
      const unreached = this.unreached.getOrInsertComputed(node, () => new Set());
      for (const other of to) if (other !== node) unreached.add(other);
    }
  }

  /** Unblocks all links. */
  clear(): void {
    this.unreached.clear();
  }

  /** Pushes the blocked links to the nodes, which keep them across restarts. */
  apply(nodes: readonly ClusterNode[]): void {
    const ids = (which: (other: ClusterNode) => boolean) =>
      nodes.filter((other) => other.id !== 0 && which(other)).map(({ id }) => id);
    for (const node of nodes) {
      const to = ids((other) => !this.reaches(node, other));
      const from = ids((other) => !this.reaches(other, node));
      node.cutOff(to, from);
    }
  }
}
