/** Starts, calls and ends members in child processes, which run member.ts. */
import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { NodeOptions } from "raft-kv";
import { freePorts, LOOPBACK } from "./contenders/peers.ts";
import { MEMBERS, memberOptions } from "./contenders/serve.ts";
import type { Calls } from "./member.ts";

/** The keyspace of the store that members open. */
export const STORE = "store";

const POLL_MS = 50;
const WAIT_MS_MAX = 120_000;

/** A member's process. It takes one call at a time, and can be started again after it has ended. */
export class Member {
  name = "";
  private readonly args: readonly string[];
  private child: ChildProcess | undefined;

  /** @param folder A built checkout to run instead of this build. */
  constructor(options: NodeOptions, folder?: string) {
    this.args = [JSON.stringify(options), ...(folder === undefined ? [] : [folder])];
  }

  /** Forks the process and activates its node. */
  async start(): Promise<void> {
    const program = join(import.meta.dirname, "member.mjs");
    this.child = fork(program, this.args, { execArgv: ["--expose-gc"] });
    this.name = await this.call("activate", null);
  }

  call<Name extends keyof Calls>(
    name: Name,
    argument: Parameters<Calls[Name]>[0],
  ): Promise<Awaited<ReturnType<Calls[Name]>>> {
    const { child } = this;
    if (child === undefined) throw new Error("the member is not running");
    return new Promise((resolve, reject) => {
      const onExit = () => reject(new Error("the member exited"));
      child.once("exit", onExit);
      child.once("message", ({ result, error }: { result: never; error?: string }) => {
        child.off("exit", onExit);
        if (error === undefined) resolve(result);
        else reject(new Error(error));
      });
      child.send([name, argument]);
    });
  }

  /** Freezes the process until `during` has settled. */
  async freeze<Result>(during: () => Promise<Result>): Promise<Result> {
    this.child?.kill("SIGSTOP");
    try {
      return await during();
    } finally {
      this.child?.kill("SIGCONT");
    }
  }

  /** Sends SIGKILL and waits for the process to exit. */
  kill(): Promise<void> {
    return this.end((child) => child.kill("SIGKILL"));
  }

  /** Makes the process exit at once. Unlike `kill`, this writes the profile of a training run. */
  stop(): Promise<void> {
    return this.end((child) => child.connected && child.disconnect());
  }

  private async end(signal: (child: ChildProcess) => void): Promise<void> {
    const { child } = this;
    this.child = undefined;
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
    const ended = once(child, "exit");
    signal(child);
    await ended;
  }
}

/** Starts a member and opens its store. */
export async function startWithStore(member: Member): Promise<void> {
  await member.start();
  await member.call("openStore", null);
}

/** Calls `use` with a new cluster of three members that have opened the store, and then stops it. */
export async function withMembers<Result>(
  directory: string,
  use: (members: readonly Member[], seeds: string[]) => Promise<Result>,
): Promise<Result> {
  const ports = await freePorts(MEMBERS);
  const members = memberOptions(directory, ports, LOOPBACK).map((options) => new Member(options));
  try {
    await Promise.all(members.map(startWithStore));
    return await use(
      members,
      ports.map((port) => `${LOOPBACK.dial}:${port}`),
    );
  } finally {
    await Promise.all(members.map((member) => member.stop()));
  }
}

/** Polls until `condition` holds. Throws on timeout. */
export async function until(what: string, condition: () => Promise<boolean>): Promise<void> {
  const end = performance.now() + WAIT_MS_MAX;
  while (!(await condition())) {
    if (performance.now() > end) {
      throw new Error(`timed out after ${WAIT_MS_MAX} ms waiting for ${what}`);
    }
    await sleep(POLL_MS);
  }
}
