/** A node warns in advance about configuration that will keep peers from connecting to it. */
import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
import {
  CERTIFICATE_CHECK_MS,
  peerPortWarnings,
  watchCertificate,
} from "../../../../ts/cluster/membership/peer-security.ts";
import { resolveNodeOptions } from "../../../../ts/config/options/node-options.ts";
import { newNode } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";

const file = (name: string) => join(import.meta.dirname, "../support/certificates", name);
const tls = {
  ca: file("cluster-ca.pem"),
  cert: file("cluster-node.pem"),
  key: file("cluster-node.key"),
};
const DAY_MS = 86_400_000;

it("a certificate that expires while the node runs is named in its status", async () => {
  const { fleet } = newNode({ listen: "127.0.0.1:0", tls });
  await fleet.activate("zone");
  expect((await fleet.admin.status()).warnings).toEqual([]);
  const now = vi.spyOn(Date, "now").mockReturnValue(Date.UTC(2200, 0));
  onTestFinished(() => now.mockRestore());
  expect((await fleet.admin.status()).warnings).toEqual([
    expect.stringMatching(/\(tls\.cert\): the certificate ".*" expired at 21.*Z: renew it/),
  ]);
  now.mockReturnValue(Date.UTC(2000, 0));
  expect((await fleet.admin.status()).warnings).toEqual([
    expect.stringMatching(/is not valid before 20.*Z: .*clock/),
  ]);
});

it("an expiring certificate causes a daily warning from two weeks before its expiry", () => {
  const end = Date.parse(new X509Certificate(readFileSync(tls.cert)).validTo);
  vi.useFakeTimers({ now: end - 14.1 * DAY_MS });
  onTestFinished(() => void vi.useRealTimers());
  const messages: string[] = [];
  const settings = resolveNodeOptions({ listen: "127.0.0.1:0", tls }, {});
  const unwatch = watchCertificate(settings, (message) => messages.push(message));
  vi.advanceTimersByTime(0.09 * DAY_MS);
  expect([messages, peerPortWarnings(settings)]).toEqual([[], []]);
  vi.advanceTimersByTime(1.5 * DAY_MS);
  const warning = expect.stringContaining(`expires at ${new Date(end).toISOString()}: renew it`);
  expect([messages, peerPortWarnings(settings)]).toEqual([[warning, warning], [warning]]);
  unwatch();
  expect(vi.getTimerCount()).toBe(0);
});

it("a node checks its certificate periodically until it closes", async () => {
  using set = vi.spyOn(globalThis, "setInterval");
  using cleared = vi.spyOn(globalThis, "clearInterval");
  const { fleet, kv } = newNode({ listen: "127.0.0.1:0", tls });
  await fleet.activate("zone");
  const warnings: unknown[] = [];
  kv.events.on("warning", (warning) => warnings.push(warning));
  const at = set.mock.calls.findIndex(([, every]) => every === CERTIFICATE_CHECK_MS);
  {
    using _later = vi.spyOn(Date, "now").mockReturnValue(Date.UTC(2200, 0));
    set.mock.calls[at]?.[0]();
  }
  await eventually("a warning", () => warnings.length > 0);
  const message = expect.stringContaining("expired at");
  expect(warnings).toMatchObject([{ code: "INVALID_OPTION", message }]);
  await fleet.close();
  expect(cleared.mock.calls.flat()).toContain(set.mock.results[at]?.value);
});

it("advertising a wildcard address causes a warning, with or without a secret", () => {
  for (const guard of [{}, { secret: "sixteen-characters-or-more" }]) {
    const warningsOf = (advertise: string) =>
      peerPortWarnings(resolveNodeOptions({ listen: "127.0.0.1:4400", advertise, ...guard }, {}));
    for (const all of ["0.0.0.0:4400", "[::]:4400", "[0:0:0:0:0:0:0:0]:4400"]) {
      expect(warningsOf(all)).toEqual([expect.stringContaining(`cannot reach this one at ${all}`)]);
    }
    for (const one of ["10.0.0.0:4400", "[::1]:4400", "0.raft-kv:4400"]) {
      expect(warningsOf(one)).toEqual([]);
    }
  }
});
