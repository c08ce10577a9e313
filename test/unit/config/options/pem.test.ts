/** PEM input in every encoding and form, and unusable certificates. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { peerPortWarnings } from "../../../../ts/cluster/membership/peer-security.ts";
import { resolveAdmin } from "../../../../ts/config/options/admin-options.ts";
import {
  type NodeOptions,
  resolveNodeOptions,
} from "../../../../ts/config/options/node-options.ts";
import { findCertificateProblem } from "../../../../ts/replica/addon/pem.ts";
import { connectionOf, readArguments } from "../../../../ts/tools/cli/arguments.ts";
import { COMMANDS_BY_SECTION } from "../../../../ts/tools/cli/commands.ts";
import { scratchDirectory } from "../../../integration/node/support/nodes.ts";

const CERTIFICATES = join(import.meta.dirname, "../../../integration/node/support/certificates");
const pem = (name: string) => readFileSync(join(CERTIFICATES, name), "utf8");
const PLAIN = {
  ca: pem("cluster-ca.pem"),
  cert: pem("cluster-node.pem"),
  key: pem("cluster-node.key"),
};
const PARTS = ["ca", "cert", "key"] as const;

const ENCODINGS: Readonly<Record<string, (text: string) => Buffer>> = {
  "UTF-8": (text) => Buffer.from(text),
  "indented lines": (text) => Buffer.from(text.replace(/^/gm, "  ")),
  quotes: (text) => Buffer.from(`"${text.trim()}"`),
  "one line with escapes": (text) => Buffer.from(text.replaceAll("\n", "\\n")),
  "one line with spaces": (text) => Buffer.from(text.replaceAll("\n", " ")),
  "UTF-8 with a mark": (text) => Buffer.from(`\ufeff${text}`),
  "UTF-16, low byte first": (text) => Buffer.from(`\ufeff${text}`, "utf16le"),
  "UTF-16, high byte first": (text) => Buffer.from(`\ufeff${text}`, "utf16le").swap16(),
};

/** The forms in which a file can be passed as an option. */
const WAYS: Readonly<Record<string, (file: string) => string | Uint8Array>> = {
  "as a path": (file) => file,
  "as bytes": (file) => readFileSync(file),
  "as an array of bytes": (file) => new Uint8Array(readFileSync(file)),
  "as text that was read as UTF-8": (file) => readFileSync(file, "utf8"),
  "as text that was read as Latin-1": (file) => readFileSync(file, "latin1"),
};

function given(encode: (text: string) => Buffer, way: (file: string) => string | Uint8Array) {
  const directory = scratchDirectory();
  const entries = PARTS.map((part) => {
    const file = join(directory, part);
    writeFileSync(file, encode(PLAIN[part]));
    return [part, way(file)] as const;
  });
  return Object.fromEntries(entries) as Record<(typeof PARTS)[number], string | Uint8Array>;
}

function expectPlain(tls: object | undefined): void {
  for (const part of PARTS) expect(Reflect.get(tls ?? {}, part).trim()).toBe(PLAIN[part].trim());
}

/** Whether the application has decoded the file with another encoding than its own. */
function isGarbled(encoding: string, way: string): boolean {
  if (encoding.startsWith("UTF-16")) return way.startsWith("as text");
  return encoding === "UTF-8 with a mark" && way.endsWith("Latin-1");
}

function expectRefused(tls: NonNullable<NodeOptions["tls"]>): void {
  expect(() => resolveNodeOptions({ tls }, {})).toThrow("UTF-8, or UTF-16 with a byte order mark");
}

test.each(Object.entries(WAYS))("UTF-16 without a mark is refused %s", (_way, way) => {
  expectRefused(given((text) => Buffer.from(text, "utf16le"), way));
});

describe.each(Object.entries(ENCODINGS))("PEM in %s is read unless garbled", (encoding, encode) => {
  test.each(Object.entries(WAYS))("%s", (name, way) => {
    const tls = given(encode, way);
    if (isGarbled(encoding, name)) return expectRefused(tls);
    expectPlain(resolveNodeOptions({ tls }, {}).tls);
    expectPlain(resolveAdmin({ tls }, {})?.tls);
    if (PARTS.some((part) => typeof tls[part] !== "string")) return;
    const environment = (prefix: string) =>
      Object.fromEntries(PARTS.map((part) => [`${prefix}_${part.toUpperCase()}`, `${tls[part]}`]));
    expectPlain(resolveNodeOptions({}, environment("RAFT_KV_TLS")).tls);
    expectPlain(connectionOf({}, environment("RAFT_KV_ADMIN_TLS")).tls);
    const options = Object.fromEntries(PARTS.map((part) => [`tls-${part}`, `${tls[part]}`]));
    expectPlain(connectionOf(options, {}).tls);
  });
});

test("truncated PEM is rejected with the option's name", () => {
  const tls = { ...PLAIN, cert: "-----BEGIN CERTIFICATE-----" };
  expect(() => resolveNodeOptions({ tls }, {})).toThrow(/tls\.cert.*END line/);
});

test("non-PEM input is rejected without revealing it", () => {
  const secret = "MIGHAgEAMBMGByqGSM49AgEG";
  const file = join(scratchDirectory(), "key");
  writeFileSync(file, secret);
  const wrong = [Buffer.from(secret), Buffer.from(secret, "utf16le"), Buffer.alloc(0), file];
  for (const key of wrong) {
    const options: NodeOptions = { tls: { ...PLAIN, key } };
    const message = expect.not.stringContaining("MIGH");
    const error = expect.objectContaining({ code: "INVALID_OPTION", message });
    expect(() => resolveNodeOptions(options, {})).toThrow(error);
  }
  expect(() => connectionOf({ "tls-key": file }, {})).toThrow("--tls-key is not a PEM file");
});

test("a key split into words by the shell is not echoed", () => {
  const words = ["PRIVATE", "KEY-----", "MIGHAgEAMBMG", "-----END", "PRIVATE"];
  for (const verb of Object.values(COMMANDS_BY_SECTION).flat()) {
    const read = () => readArguments(verb, ["--tls-key=-----BEGIN", ...words]);
    expect(read).toThrow(expect.objectContaining({ message: expect.not.stringContaining("MIGH") }));
  }
});

test("a certificate without clientAuth is reported by name", () => {
  const listen = "127.0.0.1:0";
  const warningsOf = (cert: string) => {
    const { tls } = resolveNodeOptions({ tls: { ...PLAIN, cert } }, {});
    return peerPortWarnings({ listen, advertise: undefined, tls, secret: undefined });
  };
  expect(warningsOf(PLAIN.cert)).toEqual([]);
  expect(warningsOf(pem("server-only.pem"))).toEqual([
    'other nodes refuse this one (tls.cert): the certificate "CN=server-only" lacks the extended ' +
      "key usage clientAuth: reissue it with extendedKeyUsage = serverAuth, clientAuth",
  ]);
  expect(findCertificateProblem(pem("server-only.pem"), ["serverAuth"])).toBeUndefined();
  // The CA certificate has no extended key usage, which permits every use.
  expect(findCertificateProblem(PLAIN.ca, ["serverAuth", "clientAuth"])).toBeUndefined();
});
