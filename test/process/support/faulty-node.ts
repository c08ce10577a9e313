/** A node whose system misbehaves when a test says so; `programs/faulty-system.c` has the ways. */
import { execFileSync } from "node:child_process";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ProcessNode } from "./cluster.ts";
import { programPath, type Running, scratchDirectory, startCommand } from "./programs.ts";

type DiskFault = "stalled" | "slow syncs" | "slow" | "stuck" | "unreadable";
type Fault = DiskFault | `${"slow" | "stuck" | "failing"} names` | "no threads";

/** See the head of this file. */
export class FaultyNode extends ProcessNode {
  /** The Node.js that runs it. */
  runtime: string = process.execPath;
  private readonly faults = scratchDirectory();

  protected override launch(options: string): Running {
    const library = join(this.faults, "system.so");
    execFileSync("cc", ["-shared", "-fPIC", "-o", library, programPath("faulty-system.c"), "-ldl"]);
    const args = [programPath("cluster-node.mjs"), options];
    return startCommand(this.runtime, args, { LD_PRELOAD: library, FAULTS: this.faults });
  }

  suffer(fault: Fault, files = ""): void {
    writeFileSync(join(this.faults, fault), files);
  }

  /** Has names stand for these hosts, in this order. */
  findsAt(hosts: readonly string[]): void {
    writeFileSync(join(this.faults, "addresses"), hosts.join(" "));
  }

  mend(fault: Fault): void {
    rmSync(join(this.faults, fault));
  }
}
