/** A node that others will not get to says so itself, while all still looks well. */
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
import { peerPortWarnings } from "../../../ts/core/peer-port.ts";
import { resolveNodeOptions } from "../../../ts/options/node-options.ts";
import { newNode } from "../support/nodes.ts";

const file = (name: string) => join(import.meta.dirname, "../support/certificates", name);

it("a certificate that expires while the node runs is named in its status", async () => {
  const tls = {
    ca: file("cluster-ca.pem"),
    cert: file("cluster-node.pem"),
    key: file("cluster-node.key"),
  };
  const { fleet } = newNode({ listen: "127.0.0.1:0", tls });
  await fleet.activate("zone");
  expect((await fleet.admin.status()).warnings).toEqual([]);
  const now = vi.spyOn(Date, "now").mockReturnValue(Date.UTC(2200, 0));
  onTestFinished(() => now.mockRestore());
  expect((await fleet.admin.status()).warnings).toEqual([
    expect.stringMatching(/\(tls\.cert\): the certificate ".*" expired at 21.*Z: have it renewed/),
  ]);
  now.mockReturnValue(Date.UTC(2000, 0));
  expect((await fleet.admin.status()).warnings).toEqual([
    expect.stringMatching(/is not valid before 20.*Z: .*clock/),
  ]);
});

it("an advertised address that stands for all is warned of, whatever guards the port", () => {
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
