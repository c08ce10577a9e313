/** Secrets never appear in error messages, however malformed or misplaced they are. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { inspect } from "node:util";
import { expect, test } from "vitest";
import { resolveAdmin, resolveDashboard } from "../../../../ts/config/options/admin-options.ts";
import {
  type NodeOptions,
  resolveNodeOptions,
} from "../../../../ts/config/options/node-options.ts";
import { connectionOf } from "../../../../ts/tools/cli/arguments.ts";
import { scratchDirectory } from "../../../integration/node/support/nodes.ts";

/** Mangled secrets: truncated, or missing their PEM markers or line breaks. */
const SECRETS = [
  "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg",
  "/GHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg",
  "-----BEGINPRIVATEKEY-----MIGHAgEAMBMGByqGSM49",
  `MIGHAgEAMBMG\n${"ByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg\n".repeat(20)}`,
  "correct horse battery staple",
  "short",
  "MIGH\0AgEA",
];

/** The thrown error as it would appear in a log. */
function loggedError(run: () => unknown): string {
  try {
    run();
  } catch (error) {
    return inspect(error, { depth: 9, showHidden: true });
  }
  throw new Error("it was taken");
}

function parts(secret: string): string[] {
  return secret.split(/[\n\0]/).filter((part) => part !== "");
}

test("option errors do not reveal secrets", () => {
  const certificate = "-----BEGIN CERTIFICATE-----\nMA==\n-----END CERTIFICATE-----\n";
  const key = "-----BEGIN PRIVATE KEY-----\nMA==\n-----END PRIVATE KEY-----\n";
  const tls = { ca: certificate, cert: certificate, key };
  for (const secret of SECRETS) {
    const wrong: unknown[] = [
      { tls: secret },
      ...["ca", "cert", "key"].map((part) => ({ tls: { ...tls, [part]: secret } })),
      { admin: secret },
      { admin: { token: `${secret} ` } },
      { admin: { readToken: `${secret} ` } },
      { admin: { tls: { ...tls, key: secret } } },
    ];
    for (const options of wrong) {
      const text = loggedError(() => resolveNodeOptions(options as NodeOptions, {}));
      expect(text).toContain("INVALID_OPTION");
      for (const part of parts(secret)) expect(text).not.toContain(part);
    }
    const text = loggedError(() => resolveDashboard({ token: `${secret} ` }));
    for (const part of parts(secret)) expect(text).not.toContain(part);
  }
});

test("environment errors name the variable without revealing its value", () => {
  const certificate = "-----BEGIN CERTIFICATE-----\nMA==\n-----END CERTIFICATE-----\n";
  for (const secret of SECRETS.filter((one) => !one.includes("\0"))) {
    const given = { CA: certificate, CERT: certificate, KEY: secret };
    for (const prefix of ["RAFT_KV_TLS", "RAFT_KV_ADMIN_TLS"]) {
      const environment = Object.fromEntries(
        Object.entries(given).map(([part, value]) => [`${prefix}_${part}`, value]),
      );
      const text = loggedError(() => resolveNodeOptions({ admin: {} }, environment));
      expect(text).toContain(`${prefix}_KEY`);
      for (const part of parts(secret)) expect(text).not.toContain(part);
    }
    for (const name of ["RAFT_KV_ADMIN_TOKEN", "RAFT_KV_ADMIN_READ_TOKEN"]) {
      const text = loggedError(() => resolveAdmin({}, { [name]: `${secret} x` }));
      expect(text).toContain(name);
      for (const part of parts(secret)) expect(text).not.toContain(part);
    }
  }
});

test("CLI errors name the option without revealing its value", () => {
  for (const secret of SECRETS) {
    const wrong: readonly (readonly [object, object, string])[] = [
      [{ "tls-key": secret }, {}, "--tls-key"],
      [{ "token-file": secret }, {}, "--token-file"],
      [{}, { RAFT_KV_ADMIN_TLS_KEY: secret }, "RAFT_KV_ADMIN_TLS_KEY"],
    ];
    for (const [options, environment, name] of wrong) {
      const text = loggedError(() => connectionOf({ ...options }, { ...environment }));
      expect(text).toContain(name);
      for (const part of parts(secret)) expect(text).not.toContain(part);
    }
  }
});

test("file errors still state their cause", () => {
  const file = join(scratchDirectory(), "key.pem");
  writeFileSync(file, "no key");
  const key = (path: string) => loggedError(() => resolveAdmin({ tls: { ca: path } }, {}));
  expect(key("/no/such/file")).toMatch(/admin\.tls\.ca is a string of 13 characters.*ENOENT/);
  expect(key(file)).toMatch(/admin\.tls\.ca.*CERTIFICATE/);
});
