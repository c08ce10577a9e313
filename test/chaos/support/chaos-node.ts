/** A node process in a chaos run. */
import { appendFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { ProcessNode, type ProcessOptions } from "../../integration/process/support/cluster.ts";
import { type Running, startCommand } from "../../integration/process/support/programs.ts";
import { shiftedBy } from "./clock.ts";

const PROGRAM = fileURLToPath(new URL("../programs/chaos-node.mjs", import.meta.url));
/** How much of a node's stderr a failure report includes. */
const SHOWN_CHARACTERS = 2_000;

/** A built checkout of an earlier release. Processes run it until a `Rollout` upgrades them. */
export const EARLIER: string | undefined = process.env.RAFT_KV_CHAOS_AGAINST;

/** A node's address, files and process environment. */
export interface NodeEnvironment {
  readonly address: string;
  readonly directory: string;
  /** The file in which its clients record their calls. */
  readonly history: string;
  /** The file for its log lines. */
  readonly log: string;
  /** A command prefix, such as `nsenter`. May be empty. */
  readonly wrapper: readonly string[];
  readonly environment: Readonly<Record<string, string>>;
}

/** Runs under wrapper commands, so signals go to the pid that the node itself reports. */
export class ChaosNode extends ProcessNode {
  readonly index: number;
  /** Seconds by which the next process's monotonic clock is ahead. */
  clockShift = 0;
  /** Failures that were not injected. */
  readonly faults: string[] = [];
  /** Whether the node has emitted `nodePurged`. */
  hasSeenPurge = false;
  /** The checkout that the next process runs, unless it is this one. */
  build: string | undefined = EARLIER;
  readonly nodeEnv: NodeEnvironment;
  private pid: number | undefined;

  constructor(index: number, zone: string, nodeEnv: NodeEnvironment, options: ProcessOptions) {
    super(nodeEnv.address, zone, options, nodeEnv.directory);
    this.index = index;
    this.nodeEnv = nodeEnv;
  }

  /** Set once the process has reported it. */
  override get processId(): number | undefined {
    return this.pid;
  }

  protected override launch(options: string): Running {
    const { history, wrapper, environment } = this.nodeEnv;
    const own = JSON.stringify({ history, build: this.build, clockShift: this.clockShift });
    const program = [process.execPath, PROGRAM, options, own];
    const [command, ...args] = [...wrapper, ...shiftedBy(this.clockShift), ...program];
    // The network namespaces are private. Unlike an option, the variable suits earlier builds.
    const spoken = { RAFT_KV_INSECURE: "true", ...environment, RAFT_KV_TEST_LOG: "1" };
    const running = startCommand(command as string, args, spoken);
    running.process.stderr?.on("data", (text: string) => appendFileSync(this.nodeEnv.log, text));
    this.pid = undefined;
    running.onLine((line) => {
      if (line.startsWith("started ")) this.pid = Number(line.split(" ")[1]);
      if (line.startsWith("divergence ")) this.faults.push(line);
      if (line === "purged") this.hasSeenPurge = true;
    });
    void running.ended.then(({ code, signal, errors }) => {
      if (this.running !== running) return;
      // Signals to its ID would throw, or reach another process.
      this.pid = undefined;
      const text = errors.slice(-SHOWN_CHARACTERS);
      this.faults.push(`node ${this.index} ended by itself: ${code ?? signal}: ${text}`);
    });
    return running;
  }

  override signal(signal: NodeJS.Signals): void {
    if (this.running === undefined) return;
    if (this.pid === undefined) this.running.process.kill(signal);
    else process.kill(this.pid, signal);
  }

  override async kill(): Promise<void> {
    const { running, pid } = this;
    this.running = undefined;
    if (running === undefined) return;
    if (pid === undefined) running.process.kill("SIGKILL");
    else process.kill(pid, "SIGKILL");
    await running.ended;
  }
}
