/**
 * The crash test of an installed package: three processes are killed under load, one at a time and
 * then together, and each must afterwards return every acknowledged write.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, openSync, readFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { ScriptError } from "../steps.mjs";

const ZONES = ["a", "b", "c"];
/** Acknowledged writes between two steps of the test. */
const WRITES_PER_STEP = 30;
/** Writes that may follow those. More would keep an emulated member from ever catching up. */
const EXTRA_WRITES_MAX = 60;
/** Value sizes that the log stores in its database, and in files of their own. */
const VALUE_BYTES = [20, 5_000];
/** Generous, because an emulated Node.js can take a minute to start. */
const WAIT_MS_MAX = 300_000;
const POLL_MS = 100;
/** Below the ephemeral ports, so that no connection takes the port of a killed member. */
const FIRST_PORT = 21_400;

/** @typedef {{ cwd: string, env: NodeJS.ProcessEnv }} Project a folder with the package */

/** One process of test/repo/package/crash/member.mjs. */
class Member {
  /** @type {import("node:child_process").ChildProcess | undefined} */
  #child;

  /**
   * @param {string} zone
   * @param {number} port of its HTTP server
   * @param {readonly string[]} command
   * @param {Project} project
   */
  constructor(zone, port, command, project) {
    this.zone = zone;
    this.port = port;
    this.command = command;
    this.project = project;
    this.log = join(project.cwd, `${zone}.log`);
  }

  /** Starts the process, and waits until it serves. */
  async start() {
    const [file = "", ...args] = this.command;
    const log = openSync(this.log, "a");
    this.#child = spawn(file, args, { ...this.project, stdio: ["ignore", log, log] });
    closeSync(log);
    await once(this.#child, "spawn");
    await this.answer("hasErased", null);
  }

  async kill() {
    if (this.#child?.kill("SIGKILL")) await once(this.#child, "exit");
    this.#child = undefined;
  }

  /**
   * @param {string} method
   * @param {unknown} argument
   * @returns {Promise<unknown>}
   */
  async call(method, argument) {
    const request = { method: "POST", body: JSON.stringify(argument) };
    const response = await fetch(`http://127.0.0.1:${this.port}/${method}`, request);
    if (!response.ok) throw new Error(await response.text());
    return response.json();
  }

  /**
   * Repeats a call until it succeeds with a result that `accepts`.
   * @param {string} method
   * @param {unknown} argument
   * @param {(result: unknown) => boolean} [accepts]
   */
  async answer(method, argument, accepts = () => true) {
    /** @type {unknown} */
    let result;
    await until(`${this.zone} to answer ${method}`, async () => {
      const ended = this.#child?.exitCode ?? this.#child?.signalCode ?? null;
      if (ended !== null) throw new ScriptError(`${this.zone} exited by itself with ${ended}`);
      result = await this.call(method, argument).catch(() => undefined);
      return result !== undefined && accepts(result);
    });
    return result;
  }
}

/**
 * @param {readonly string[]} node the command that runs Node.js
 * @param {Project} project
 */
export async function testCrashes(node, project) {
  const ports = await freePorts(2 * ZONES.length);
  const seeds = ports.splice(ZONES.length).map((port) => `127.0.0.1:${port}`);
  const members = ZONES.map((zone, at) => {
    const args = ["crash/member.mjs", zone, `${ports[at]}`, `${seeds[at]}`, ...seeds];
    return new Member(zone, Number(ports[at]), [...node, ...args], project);
  });
  const load = startLoad(members);
  try {
    await Promise.all(members.map((member) => member.start()));
    for (const member of members) {
      await load.advance();
      await member.answer("hasErased", null, Boolean);
      await load.advance();
      await member.kill();
      await load.advance();
      await member.start();
    }
    await load.advance();
    await Promise.all(members.map((member) => member.kill()));
    await load.stop();
    await Promise.all(members.map((member) => member.start()));
    for (const member of members) await check(member, load.acknowledged);
    console.log(`ok    ${load.acknowledged.size} acknowledged writes survived`);
  } catch (error) {
    for (const { zone, log } of members) {
      const lines = readFileSync(log, "utf8").split("\n");
      console.log(`-- ${zone}\n${lines.slice(-30).join("\n")}`);
    }
    throw error;
  } finally {
    await Promise.all(members.map((member) => member.kill()));
    await load.stop();
  }
}

/**
 * Writes new keys through every member. A failed write may or may not be applied, so it is ignored.
 * @param {readonly Member[]} members
 */
function startLoad(members) {
  /** @type {Map<string, string>} */
  const acknowledged = new Map();
  let wanted = 0;
  let isStopped = false;
  const writers = members.map(async (member) => {
    for (let count = 0; !isStopped; count++) {
      while (!isStopped && acknowledged.size >= wanted + EXTRA_WRITES_MAX) await sleep(POLL_MS);
      const key = `${member.zone}${count}`;
      const value = key.padEnd(Number(VALUE_BYTES[count % VALUE_BYTES.length]), key);
      await member.call("set", [key, value]).then(
        () => acknowledged.set(key, value),
        () => sleep(POLL_MS),
      );
    }
  });
  return {
    acknowledged,
    advance() {
      wanted = acknowledged.size + WRITES_PER_STEP;
      return until("writes to succeed", async () => acknowledged.size >= wanted);
    },
    async stop() {
      isStopped = true;
      await Promise.all(writers);
    },
  };
}

/**
 * @param {Member} member
 * @param {ReadonlyMap<string, string>} acknowledged
 */
async function check(member, acknowledged) {
  const keys = [...acknowledged.keys()];
  const values = /** @type {unknown[]} */ (await member.answer("getMany", keys));
  const lost = keys.filter((key, at) => values[at] !== acknowledged.get(key));
  if (lost.length > 0) {
    throw new ScriptError(`${member.zone} lost ${lost.length} writes, such as ${lost[0]}`);
  }
}

/**
 * @param {string} what
 * @param {() => Promise<boolean>} holds
 */
async function until(what, holds) {
  const deadline = performance.now() + WAIT_MS_MAX;
  while (!(await holds())) {
    if (performance.now() > deadline) throw new ScriptError(`timed out waiting for ${what}`);
    await sleep(POLL_MS);
  }
}

/** @param {number} count */
async function freePorts(count) {
  /** @type {number[]} */
  const ports = [];
  for (let port = FIRST_PORT; ports.length < count; port++) {
    const server = createServer().listen(port, "127.0.0.1");
    const isFree = await once(server, "listening").then(Boolean, () => false);
    if (!isFree) continue;
    await once(server.close(), "close");
    ports.push(port);
  }
  return ports;
}
