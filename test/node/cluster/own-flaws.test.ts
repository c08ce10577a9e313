/** A node that others will not get to says so itself, while all still looks well. */
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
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
