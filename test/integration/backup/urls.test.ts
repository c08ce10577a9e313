/** URLs never become local files, and S3's failures are explained. No S3 server is needed. */
import { once } from "node:events";
import { cpSync, readdirSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { inspect } from "node:util";
import { expect, onTestFinished, test } from "vitest";
import { verifyBackup } from "../../../ts/backup/open.ts";
import { startNode } from "../import-export/support.ts";
import { expectCode } from "../node/support/errors.ts";
import { scratchDirectory, startCommand } from "../process/support/programs.ts";
import { ACCESS_KEY, s3Environment } from "./support/minio.ts";
import { useEnvironment } from "./support/s3.ts";
import { storageAt } from "./support/storage-contract.ts";

const CLI = join(import.meta.dirname, "../../../dist/cli.mjs");
const LOCATION = "s3://backups/nightly";

/** Points the SDK at a server that gives every request one answer, or none. */
async function useServer(status?: number, body = "") {
  const server = createServer((_, response) => status && response.writeHead(status).end(body));
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  useEnvironment({ ...s3Environment(endpoint), AWS_MAX_ATTEMPTS: "1" });
  return { server, endpoint };
}

test("a command that cannot use a URL fails, and leaves no local files", async () => {
  await useServer(403);
  const { environment } = await startNode();
  const folder = scratchDirectory();
  const other = "gs://user:hunter2@backups/nightly";
  const commands: [string[], string][] = [
    [["backup", LOCATION], "denied access"],
    [["backup", other], "not a gs: URL"],
    [["backup", "--status", other], "not a gs: URL"],
    [["backup", "new", "--lost", "store_0", "--lost-from", other], "not a gs: URL"],
    [["restore", other, "--yes"], "not a gs: URL"],
    ...["export", "import", "sysdump", "init"].map((name): [string[], string] => [
      [name, other],
      "must be a local path",
    ]),
  ];
  const check = async ([args, cause]: [string[], string]) => {
    const ended = await startCommand(process.execPath, [CLI, ...args], environment, folder).ended;
    expect([args, ended.code, ended.errors]).toEqual([args, 1, expect.stringContaining(cause)]);
    expect(ended.output + ended.errors).not.toContain("hunter2");
  };
  await Promise.all(commands.map(check));
  expect(readdirSync(folder)).toEqual([]);
});

test("without the AWS SDK, an S3 location names the packages", async () => {
  await useServer(403);
  const cli = join(scratchDirectory(), "cli.mjs");
  cpSync(CLI, cli);
  const { ended } = startCommand(process.execPath, [cli, "backup", "--status", LOCATION]);
  expect(await ended).toMatchObject({
    code: 1,
    errors: expect.stringMatching(/npm install @aws-sdk\/client-s3\S* @aws-sdk\/lib-storage/),
  });
});

test.each([
  [403, "AccessDenied", "s3:PutObject", "fix"],
  [403, "SignatureDoesNotMatch", "AWS_SECRET_ACCESS_KEY", "fix"],
  [400, "ExpiredToken", "Renew the credentials", "fix"],
  [301, "PermanentRedirect", "Set AWS_REGION", "fix"],
  [507, "XMinioStorageFull", "Free some space", "fix"],
  [503, "SlowDown", "Try again later", "retry"],
  [200, "from a web server", "is its S3 API", "fix"],
])("%d %s names the remedy, and repeats no credentials", async (status, code, remedy, action) => {
  const fields = `<Message>${ACCESS_KEY}</Message><AWSAccessKeyId>${ACCESS_KEY}</AWSAccessKeyId>`;
  const body = status === 200 ? "Welcome" : `<Error><Code>${code}</Code>${fields}</Error>`;
  const { endpoint } = await useServer(status, body);
  const storage = await storageAt(LOCATION);
  const error = await expectCode(() => storage.write("name", Buffer.of(1)), "BACKUP_FAILED");
  for (const part of [`${LOCATION}/name`, endpoint, remedy]) expect(error.message).toContain(part);
  expect(error.action).toBe(action);
  expect(inspect(error, { depth: null, showHidden: true })).not.toContain(ACCESS_KEY);
});

test.each([
  [{ AWS_ACCESS_KEY_ID: "", AWS_SECRET_ACCESS_KEY: "" }, "none were found"],
  [{ AWS_ACCESS_KEY_ID: "key\r" }, "line breaks"],
  [{ AWS_REGION: "Europe (Paris)" }, "Region"],
])("the settings %j are explained", async (settings, cause) => {
  await useServer(500);
  // Containers and CI runners have further sources of credentials.
  const sources = Object.keys(process.env).filter((name) => /^AWS_(CONTAINER|WEB_ID)/.test(name));
  useEnvironment({ ...Object.fromEntries(sources.map((name) => [name, ""])), ...settings });
  const { message } = await expectCode(() => verifyBackup(LOCATION), "BACKUP_FAILED");
  expect(message).toContain(cause);
});

test("an endpoint without its scheme, or with the wrong one, is explained", async () => {
  const { endpoint } = await useServer(500);
  useEnvironment({ AWS_ENDPOINT_URL: endpoint.replace("http://", "") });
  const bare = await expectCode(() => verifyBackup(LOCATION), "INVALID_ARGUMENT");
  expect(bare.message).toContain("AWS_ENDPOINT_URL");
  useEnvironment({ AWS_ENDPOINT_URL: endpoint.replace("http", "https") });
  const wrong = await expectCode(() => verifyBackup(LOCATION), "BACKUP_FAILED");
  expect(wrong.message).toContain("http:// or https://");
});

test("a signal ends a request that gets no answer", async () => {
  const { server } = await useServer();
  const ending = new AbortController();
  server.on("request", () => ending.abort());
  await expectCode(() => verifyBackup(LOCATION, { signal: ending.signal }), "ABORTED");
});
