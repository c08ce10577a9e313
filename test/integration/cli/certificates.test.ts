/** The CLI's diagnostics for its client certificate. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { AdminServer } from "../../../ts/admin/http/server.ts";
import { resolveAdmin } from "../../../ts/config/options/admin-options.ts";
import type { AdminSettings } from "../../../ts/config/options/admin-settings.ts";
import { connectionOf } from "../../../ts/tools/cli/arguments.ts";
import { Connection } from "../../../ts/tools/cli/connection.ts";
import { SERVER_TLS } from "../admin/support/requests.ts";

const CERTIFICATES = join(import.meta.dirname, "../node/support/certificates");

test("a denial explains that the certificate has expired or lacks clientAuth", async () => {
  const settings = resolveAdmin({ port: 0, tls: SERVER_TLS }, {}) as AdminSettings;
  const answer = () => ({ json: "done" });
  const route = { method: "POST", path: "/v1/drain", access: "operators", answer } as const;
  const server = await AdminServer.listen(settings, [route]);
  const call = (name: string) => {
    const files = ["cert", "key"].map((part) => {
      const file = join(CERTIFICATES, `${name}.${part === "cert" ? "pem" : part}`);
      return [`tls-${part}`, part === "cert" ? file : readFileSync(file, "utf8")];
    });
    const options = { connect: server.address, "tls-ca": `${SERVER_TLS?.ca}` };
    return new Connection(connectionOf({ ...options, ...Object.fromEntries(files) }, {}));
  };
  try {
    expect(await call("cluster-node").call("drain")).toBe("done");
    await expect(call("server-only").call("drain")).rejects.toMatchObject({
      code: "ACCESS_DENIED",
      message: expect.stringMatching(/; the certificate "CN=server-only" lacks .*clientAuth/),
    });
    await expect(call("stranger-node").call("drain")).rejects.toMatchObject({
      message: expect.not.stringContaining("lacks"),
    });
    vi.spyOn(Date, "now").mockReturnValue(Date.UTC(2200, 0));
    await expect(call("stranger-node").call("drain")).rejects.toMatchObject({
      message: expect.stringMatching(/; the certificate ".*" expired at /),
    });
  } finally {
    vi.restoreAllMocks();
    await server.close();
  }
});
