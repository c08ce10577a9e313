/** Secret validation and certificate derivation. */
import { X509Certificate } from "node:crypto";
import { createServer, get } from "node:https";
import type { AddressInfo } from "node:net";
import { inspect } from "node:util";
import { afterAll, expect, test } from "vitest";
import {
  parseSecrets,
  Secrets,
  secretsFromEnvironment,
} from "../../../../ts/replica/addon/secret.ts";

const FIRST = "q3JtVxk0p7SWcE1uY9aZbR5nHf2LmD8o";
const SECOND = "Zk81hTnw+0sV/yQ4eB6rXcJ7mUg3PaLd=";
const first = new Secrets([FIRST]);
const closing: (() => void)[] = [];

afterAll(() => {
  for (const close of closing) close();
});

test.each<[unknown, RegExp]>([
  [3, /secret is a number/],
  [{ now: FIRST }, /secret is a plain object/],
  [[], /secret is empty/],
  ["", /secret is empty/],
  ["hunter2", /too short.*16 or more characters.*openssl rand -base64 32/],
  [`${FIRST},${SECOND}`, /space or a comma.*array/],
  ["sixteen or more characters", /space or a comma/],
  [[FIRST, 7], /secret\[1\] is a number/],
  [import.meta.filename, /name of a file/],
  [[..."abcde"].map((letter) => letter.repeat(20)), /5 entries.*at most 4/],
])("%o is rejected without being echoed", (given, message) => {
  let error: unknown;
  try {
    parseSecrets(given, "secret");
  } catch (caught) {
    error = caught;
  }
  expect(error).toMatchObject({
    code: "INVALID_OPTION",
    message: expect.stringMatching(message),
  });
  for (const text of [given].flat()) {
    if (typeof text === "string" && text !== "") expect(String(error)).not.toContain(text);
  }
});

test("RAFT_KV_SECRET is comma-separated and may end with a newline", () => {
  expect(secretsFromEnvironment({})).toBeUndefined();
  expect(secretsFromEnvironment({ RAFT_KV_SECRET: "" })).toBeUndefined();
  expect(secretsFromEnvironment({ RAFT_KV_SECRET: `${FIRST}, ${SECOND}\n` })?.count).toBe(2);
  expect(secretsFromEnvironment({ RAFT_KV_SECRET: `${FIRST},${FIRST}\n` })?.count).toBe(1);
  expect(() => secretsFromEnvironment({ RAFT_KV_SECRET: "short" })).toThrow(
    /RAFT_KV_SECRET is too/,
  );
});

test("secrets are hidden from inspect and JSON.stringify", () => {
  for (const text of [inspect(first, { showHidden: true }), JSON.stringify({ first })]) {
    expect(text).not.toContain(FIRST);
  }
});

test("a secret yields the same certificate authority across restarts and versions", async () => {
  const { ca } = await first.certificates();
  const { publicKey, subject } = new X509Certificate(ca);
  expect(publicKey.export({ format: "jwk" }).x).toBe("2txzOyT3dABdUqZRbnP5BK7sdidZxC78A2m3JVzCSPo");
  const again = await new Secrets([FIRST]).certificates();
  expect(new X509Certificate(again.ca).subject).toBe(subject);
  expect(again.key).not.toBe((await first.certificates()).key);
  expect((await new Secrets([SECOND]).certificates()).ca).not.toContain(ca);
});

/** Makes a mutual TLS request and returns the response body or error message. */
async function requestWithSecrets(server: Secrets, client: Secrets): Promise<string> {
  const options = { ...(await server.certificates()), requestCert: true };
  const listening = createServer(options, (_, response) => response.end("let in"));
  closing.push(() => listening.close());
  await new Promise<void>((resolve) => listening.listen(0, "127.0.0.1", resolve));
  const { port } = listening.address() as AddressInfo;
  const { serverName: servername, ...tls } = await client.certificates();
  return new Promise((resolve) => {
    get({ host: "127.0.0.1", port, servername, agent: false, ...tls }, (response) => {
      response.setEncoding("utf8").on("data", resolve);
    }).on("error", ({ message }) => resolve(message));
  });
}

test("derived certificates work with Node.js TLS servers and clients", async () => {
  const second = new Secrets([SECOND]);
  const both = new Secrets([SECOND, FIRST]);
  expect(await requestWithSecrets(first, first)).toBe("let in");
  expect(await requestWithSecrets(both, both)).toBe("let in");
  expect(await requestWithSecrets(both, second)).toBe("let in");
  expect(await requestWithSecrets(first, second)).not.toBe("let in");
});
