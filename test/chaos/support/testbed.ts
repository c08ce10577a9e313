/** Everything around the nodes of a run: scratch directories, disks, a network, clocks. */
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { freeAddresses } from "../../integration/node/support/cluster.ts";
import type { NodeEnvironment } from "./chaos-node.ts";
import { tryShifting, WallClocks } from "./clock.ts";
import { Disk, makeImage } from "./disks.ts";
import { Network } from "./network.ts";
import { isRoot, SystemFault, trySystem } from "./system.ts";

const PORT = 4400;
/** Enough for the logs of a run's groups until they are snapshot. */
const DISK_MEBIBYTES = 384;

/** The fault injection facilities that this machine supports. */
export class Testbed {
  readonly directory: string;
  readonly nodeEnvs: readonly NodeEnvironment[];
  readonly network: Network | undefined;
  readonly wallClocks: WallClocks | undefined;
  readonly canShiftClocks: boolean;
  /** By node; nodes without one have their data in the scratch directory. */
  readonly disks: ReadonlyMap<number, Disk>;
  /** Unsupported facilities, with reasons. */
  readonly skipped: readonly string[];

  private constructor(parts: Omit<Testbed, "remove">) {
    this.directory = parts.directory;
    this.nodeEnvs = parts.nodeEnvs;
    this.network = parts.network;
    this.wallClocks = parts.wallClocks;
    this.canShiftClocks = parts.canShiftClocks;
    this.disks = parts.disks;
    this.skipped = parts.skipped;
  }

  /**
   * Prepares `stable` nodes, plus one slot without a small disk for short-lived instances. With
   * `sharesLoopback`, they can reach this process's servers, and cannot be partitioned.
   */
  static async make(stable: number, name: string, sharesLoopback = false): Promise<Testbed> {
    const nodes = stable + 1;
    const directory = mkdtempSync(join(tmpdir(), `raft-kv-chaos-${name}-`));
    const skipped: string[] = [];
    const tried = <T>(what: string, make: () => T): T | undefined => {
      const result = trySystem(() => {
        if (!isRoot() && what !== "jumps of the wall clock") throw new SystemFault("needs root");
        return make();
      });
      if ("made" in result) return result.made;
      skipped.push(`${what}: ${result.why}`);
      return undefined;
    };
    const network = sharesLoopback
      ? undefined
      : tried("a network of its own", () => new Network(nodes));
    const wallClocks = tried("jumps of the wall clock", () => new WallClocks(directory));
    const canShiftClocks = tried("shifted monotonic clocks", () => tryShifting() ?? true) ?? false;
    const disks = new Map<number, Disk>();
    for (let node = 0; node < stable; node++) {
      const kind = ([undefined, "memory", "loop"] as const)[node % 3];
      if (kind === undefined) continue;
      const path = join(directory, `disk-${node}`);
      const disk = tried(`a small disk (${kind})`, () => mounted(path, kind));
      if (disk !== undefined) disks.set(node, disk);
    }
    const addresses =
      network === undefined
        ? await freeAddresses(nodes)
        : Array.from({ length: nodes }, (_, node) => `${network.address(node)}:${PORT}`);
    const nodeEnvs = addresses.map((address, node) => {
      const data = join(disks.get(node)?.path ?? directory, `node-${node}`);
      mkdirSync(data, { recursive: true });
      const history = join(directory, `history-${node}.jsonl`);
      const log = join(directory, `log-${node}.txt`);
      const wrapper = network?.within(node) ?? [];
      const environment = wallClocks?.environment(node) ?? {};
      return { address, directory: data, history, log, wrapper, environment };
    });
    const parts = { directory, nodeEnvs, network, wallClocks, canShiftClocks, disks, skipped };
    return new Testbed(parts);
  }

  /** Tears everything down, including the histories unless `keep`. Processes must have exited. */
  remove(keep: boolean): void {
    this.network?.remove();
    for (const disk of this.disks.values()) disk.remove();
    if (!keep) rmSync(this.directory, { recursive: true, force: true });
  }
}

function mounted(path: string, kind: "memory" | "loop"): Disk {
  if (kind === "memory") return Disk.inMemory(path, DISK_MEBIBYTES);
  makeImage(`${path}.image`, DISK_MEBIBYTES);
  return Disk.ofImage(path, `${path}.image`);
}
