/** A real S3 server on loopback. `minio` must be on the PATH. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { S3Client } from "@aws-sdk/client-s3";
import { freeAddresses } from "../../../../ts/tools/testing/cluster/ports.ts";

export const ACCESS_KEY = "test-access-key";
export const SECRET_KEY = "test-secret-key";
const START_MS_MAX = 120_000;

/** The variables that point the AWS SDK at `endpoint`, and at nothing else. */
export function s3Environment(endpoint: string): Record<string, string> {
  const none = join(import.meta.dirname, "no-such-file");
  return {
    AWS_ENDPOINT_URL: endpoint,
    AWS_ENDPOINT_URL_S3: "",
    AWS_IGNORE_CONFIGURED_ENDPOINT_URLS: "false",
    AWS_ACCESS_KEY_ID: ACCESS_KEY,
    AWS_SECRET_ACCESS_KEY: SECRET_KEY,
    AWS_SESSION_TOKEN: "",
    AWS_PROFILE: "",
    AWS_REGION: "us-east-1",
    AWS_CONFIG_FILE: none,
    AWS_SHARED_CREDENTIALS_FILE: none,
    AWS_EC2_METADATA_DISABLED: "true",
    AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED: "true",
  };
}

/** A running server. */
export interface Minio {
  readonly endpoint: string;
  /** For child processes, or for `vi.stubEnv`. */
  readonly environment: Record<string, string>;
  /** For inspecting and damaging objects. */
  readonly client: S3Client;
  /** Creates an empty bucket, and returns its name. */
  newBucket(): Promise<string>;
  /** Kills the server and deletes its data. */
  stop(): Promise<void>;
}

/** Starts a server without its update check and its console. */
export async function startMinio(): Promise<Minio> {
  // Loaded late, because the benchmark imports this file for one of its workloads.
  const sdk = await import("@aws-sdk/client-s3");
  const [address] = (await freeAddresses(1)) as [string];
  const endpoint = `http://${address}`;
  const home = mkdtempSync(join(tmpdir(), "raft-kv-minio-"));
  const args = ["server", join(home, "data"), "--address", address, "--certs-dir", home, "--quiet"];
  const server = spawn("minio", args, {
    stdio: ["ignore", "ignore", "pipe"],
    env: {
      ...{ PATH: process.env.PATH, HOME: home },
      ...{ MINIO_ROOT_USER: ACCESS_KEY, MINIO_ROOT_PASSWORD: SECRET_KEY },
      ...{ MINIO_UPDATE: "off", MINIO_BROWSER: "off", MINIO_CALLHOME_ENABLE: "off" },
    },
  });
  let errors = "";
  server.stderr.on("data", (text) => (errors += text));
  const closed = new Promise((resolve) => server.on("close", resolve));
  const kill = () => void server.kill("SIGKILL");
  process.on("exit", kill);
  const credentials = { accessKeyId: ACCESS_KEY, secretAccessKey: SECRET_KEY };
  const client = new sdk.S3Client({
    endpoint,
    credentials,
    region: "us-east-1",
    forcePathStyle: true,
  });
  const stop = async () => {
    process.off("exit", kill);
    client.destroy();
    kill();
    await closed;
    rmSync(home, { recursive: true, force: true });
  };
  try {
    await once(server, "spawn");
    const isReady = () =>
      fetch(`${endpoint}/minio/health/cluster`).then(
        ({ ok }) => ok,
        () => false,
      );
    for (const end = Date.now() + START_MS_MAX; !(await isReady()); await sleep(100))
      if (server.exitCode !== null || Date.now() > end) throw new Error(errors);
  } catch (cause) {
    await stop();
    throw new Error("minio did not start: is it on the PATH?", { cause });
  }
  let buckets = 0;
  const newBucket = async () => {
    const Bucket = `bucket-${++buckets}`;
    await client.send(new sdk.CreateBucketCommand({ Bucket }));
    return Bucket;
  };
  return { endpoint, environment: s3Environment(endpoint), client, newBucket, stop };
}
