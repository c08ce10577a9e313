/** The service's entry point. All processes are identical, and each can handle any request. */
import cluster from "node:cluster";
import * as areas from "./areas.ts";
import { type Area, drain, listen } from "./http.ts";
import { fleet, isClient, kv } from "./raft.ts";

const { HOST = "127.0.0.1", PORT = "3000", ZONE } = process.env;

const opened: Area[] = [];
// Listen early to answer health checks, except under PM2, which would send requests at once.
let server = cluster.isWorker ? undefined : await listen(opened, HOST, Number(PORT));
let isShuttingDown = false;
for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, shutDown);
// Removes a member from its cluster permanently, as in a blue/green deployment.
if (!isClient && !cluster.isWorker) process.on("SIGUSR2", shutDown);

try {
  // raft-kv reads its data directory and seeds from environment variables: see cluster.ts.
  if (!isClient) await fleet.activate(ZONE || "zone-1");
  await kv.init();
  opened.push(...(await Promise.all(Object.values(areas).map((open) => open()))));
  if (!isShuttingDown) server ??= await listen(opened, HOST, Number(PORT));
  process.send?.("ready");
  console.log(`listening at http://${HOST}:${PORT}, process ${process.pid}`);
} catch (error) {
  // A shutdown during startup rejects the pending calls, which is expected.
  if (!isShuttingDown) throw error;
}

/** Finishes requests in flight, stops background work, and lets the other processes take over. */
async function shutDown(signal: string): Promise<void> {
  if (isShuttingDown) return;
  isShuttingDown = true;
  if (server) await drain(server);
  await Promise.all(opened.map((area) => area.close?.()));
  if (signal === "SIGUSR2") await fleet.deactivate();
  await fleet.close();
  // The channel to PM2 would keep the process alive.
  if (cluster.isWorker) process.exit();
}
