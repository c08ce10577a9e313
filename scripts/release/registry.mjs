/** A temporary npm registry on loopback, without an uplink. */
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { run, ScriptError } from "../steps.mjs";

/** Installed on demand, since it has 300 dependencies. */
const VERDACCIO = "verdaccio@6.10.4";

/**
 * @typedef {object} Registry
 * @property {string} url
 * @property {string} ownerToken may publish every package
 * @property {string} limitedToken may publish only the platform packages
 * @property {() => void} close
 */

/**
 * Installs Verdaccio in the new directory `folder` and starts it in this process.
 * @param {string} folder
 * @returns {Promise<Registry>}
 */
export async function startRegistry(folder) {
  mkdirSync(folder);
  writeFileSync(join(folder, "package.json"), '{ "private": true }');
  const install = ["install", "--prefer-offline", "--ignore-scripts", "--no-audit", VERDACCIO];
  await run("npm", install, { cwd: folder, quiet: true });
  const config = {
    storage: join(folder, "storage"),
    auth: { htpasswd: { file: join(folder, "htpasswd") } },
    uplinks: {},
    packages: {
      "raft-kv": { access: "$all", publish: "owner" },
      "**": { access: "$all", publish: "$authenticated" },
    },
    max_body_size: "100mb",
    web: { enable: false },
    log: { type: "stdout", format: "json", level: "fatal" },
  };
  const configPath = join(folder, "config.yaml");
  writeFileSync(configPath, JSON.stringify(config));
  const server = await createRequire(configPath)("verdaccio").runServer(configPath);
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const url = `http://127.0.0.1:${server.address().port}/`;
  return {
    url,
    ownerToken: await addUser(url, "owner"),
    limitedToken: await addUser(url, "limited"),
    close: () => server.close(),
  };
}

/**
 * Creates an account and returns its access token.
 * @param {string} url
 * @param {string} name
 */
async function addUser(url, name) {
  const response = await fetch(`${url}-/user/org.couchdb.user:${name}`, {
    method: "PUT",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ name, password: randomUUID() }),
  });
  const body = await response.text();
  if (!response.ok) throw new ScriptError(`the registry rejected the user ${name}: ${body}`);
  return String(JSON.parse(body).token);
}
