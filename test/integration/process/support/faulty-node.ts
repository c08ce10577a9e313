/** A node with injectable disk, DNS and thread faults. */
import { execFileSync } from "node:child_process";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ProcessNode } from "./cluster.ts";
import { programPath, type Running, scratchDirectory, startCommand } from "./programs.ts";

type DiskFault = "stalled" | "slow syncs" | "slow" | "stuck" | "unreadable";
type Fault = DiskFault | `${"slow" | "stuck" | "failing"} names` | "no threads";

/** Preloads `programs/faulty-system.c`, which implements the faults. */
export class FaultyNode extends ProcessNode {
  private readonly faults = scratchDirectory();

  protected override launch(options: string): Running {
    const library = join(this.faults, "system.so");
    execFileSync("cc", ["-shared", "-fPIC", "-o", library, programPath("faulty-system.c"), "-ldl"]);
    const args = [programPath("cluster-node.mjs"), options];
    return startCommand(process.execPath, args, { LD_PRELOAD: library, FAULTS: this.faults });
  }

  inject(fault: Fault, files = ""): void {
    writeFileSync(join(this.faults, fault), files);
  }

  /** Makes hostnames resolve to these addresses, in order. */
  resolveTo(hosts: readonly string[]): void {
    writeFileSync(join(this.faults, "addresses"), hosts.join(" "));
  }

  heal(fault: Fault): void {
    rmSync(join(this.faults, fault));
  }
}
