/** One process of this service. All processes are the same: any of them answers any request. */
import { RaftFleet, RaftKV } from "raft-kv";
import * as areas from "./areas.ts";
import { type Area, listen } from "./http.ts";

const { HOST = "127.0.0.1", PORT = "3000", ZONE = "zone-1" } = process.env;
/** How long a process that ends waits for clients that keep their connection. */
const CLIENTS_WAIT_MS = 5_000;

const opened: Area[] = [];
const server = await listen(opened, HOST, Number(PORT));
let isEnding = false;
for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, end);

try {
  // Where its data is, and where other processes are, raft-kv reads from variables: see cluster.ts.
  await RaftFleet.activate(ZONE);
  await RaftKV.init();
  opened.push(...(await Promise.all(Object.values(areas).map((open) => open()))));
  console.log(`listening at http://${HOST}:${PORT}, process ${process.pid}`);
} catch (error) {
  // Whoever ends a process that is still starting has it wait for nothing.
  if (!isEnding) throw error;
}

/** Answers what was asked, ends what runs, and leaves the rest to the other processes. */
async function end(): Promise<void> {
  if (isEnding) return;
  isEnding = true;
  setTimeout(() => server.closeAllConnections(), CLIENTS_WAIT_MS).unref();
  await new Promise((resolve) => server.close(resolve));
  await Promise.all(opened.map((area) => area.close?.()));
  await RaftFleet.close();
}
