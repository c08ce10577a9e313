/** A member's record of its clients and their calls. Field names of messages are wire format. */
import { RaftKVError } from "../../base/errors.ts";
import { isClientNode } from "../../base/limits.ts";
import type { NodeRpc, RpcMessage } from "../../calls/rpc/node-rpc.ts";
import type { ClientProcess, ClientView } from "../types.ts";
import { addCounts, type CallCounts, parseCount, parseCounts } from "./counts.ts";

/** Takes a `CallReport`, and returns the milliseconds until the next one is welcome. */
export const REPORT_CALL = "reportCalls";
/** The shortest interval between a client's reports. */
export const REPORT_INTERVAL_MS = 1_000;
/** The longest one. */
export const REPORT_INTERVAL_MS_MAX = 20_000;
/** Each client lengthens the interval by this, which bounds a member's rate of reports. */
const REPORT_INTERVAL_MS_PER_CLIENT = 5;

/** Clients that the status lists. */
export const CLIENTS_SHOWN_MAX = 100;
/** Clients that a member remembers, connected or not. */
export const CLIENTS_REMEMBERED_MAX = 16_384;
/** A client polls some member every ten seconds, and a shared process its own far more often. */
const SILENCE_MS_MAX = { client: 25_000, shared: 5_000 } as const;
const TEXT_LENGTH_MAX = 255;

/** The calls that a client has made since its previous report. */
export interface CallReport {
  /** Rises with each new report of the client. A retry repeats it. */
  readonly sequence: number;
  readonly counts: CallCounts;
  readonly process: ClientProcess;
}

/** The clients that one member has heard from recently. */
export interface ClientsReport {
  readonly ids: readonly number[];
  /** The busiest ones. */
  readonly shown: readonly ClientView[];
}

interface Entry {
  readonly process: ClientProcess;
  /** By `performance.now()`. */
  readonly heardAt: number;
}

/**
 * Adds up the reports of clients and shared processes, and knows which of them are connected.
 *
 * Callers count their own calls, because only they see a local read or a timeout, and only they
 * know that several attempts were one call. A report that arrives twice is counted once. Everything
 * that a client sends is untrusted.
 */
export class ClientRegistry {
  /** The calls of all clients that have reported to this member. */
  counts: CallCounts = {};
  /** Both maps are ordered by last use. */
  private readonly connected = new Map<number, Entry>();
  /** The last report of each client. It outlasts the connection, since a retry may follow. */
  private readonly sequences = new Map<number, number>();

  constructor(calls: Pick<NodeRpc, "handle" | "onClientGone">) {
    calls.handle(REPORT_CALL, (report, { node }) => this.take(node, report), {
      fromClients: true,
      fromRoles: true,
    });
    calls.onClientGone((client) => this.connected.delete(client));
  }

  /** Notes that a client is connected. */
  heard(client: number, process: unknown): void {
    const heardAt = performance.now();
    setNewest(this.connected, client, { process: parseProcess(process), heardAt });
    for (const [oldest, entry] of this.connected) {
      if (!isSilent(oldest, entry, heardAt)) break;
      this.connected.delete(oldest);
    }
  }

  /** The connected clients. */
  report(): ClientsReport {
    const now = performance.now();
    const current = [...this.connected].filter(([client, entry]) => !isSilent(client, entry, now));
    const views = current.map(([client, { process, heardAt }]): ClientView => {
      const name = `client-${client.toString(36)}`;
      // A client that stops calling also stops reporting.
      const isIdle = now - heardAt > 2.5 * this.intervalMs();
      return { name, kind: kindOf(client), ...process, ...(isIdle && { callsPerSecond: 0 }) };
    });
    return { ids: current.map(([client]) => client), shown: busiest(views) };
  }

  private take(client: number, { sequence, counts, process }: RpcMessage): number {
    if (typeof sequence !== "number" || !Number.isSafeInteger(sequence)) {
      const message = "a report of calls needs a sequence number";
      throw new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
    }
    if (sequence > (this.sequences.get(client) ?? 0)) {
      setNewest(this.sequences, client, sequence);
      this.counts = addCounts(this.counts, parseCounts(counts));
      this.heard(client, process);
    }
    return this.intervalMs();
  }

  /** The time that a process should let pass between two reports to this member. */
  intervalMs(): number {
    return Math.max(REPORT_INTERVAL_MS, this.connected.size * REPORT_INTERVAL_MS_PER_CLIENT);
  }
}

/** The `CLIENTS_SHOWN_MAX` clients with the most calls per second, busiest first. */
export function busiest(clients: readonly ClientView[]): ClientView[] {
  return clients
    .toSorted((a, b) => b.callsPerSecond - a.callsPerSecond || (a.name < b.name ? -1 : 1))
    .slice(0, CLIENTS_SHOWN_MAX);
}

function kindOf(client: number): ClientView["kind"] {
  return isClientNode(client) ? "client" : "shared";
}

function isSilent(client: number, { heardAt }: Entry, now: number): boolean {
  return now - heardAt > SILENCE_MS_MAX[kindOf(client)];
}

function setNewest<Value>(map: Map<number, Value>, client: number, value: Value): void {
  map.delete(client);
  map.set(client, value);
  if (map.size > CLIENTS_REMEMBERED_MAX) map.delete(map.keys().next().value as number);
}

function parseProcess(given: unknown): ClientProcess {
  const fields = Object(given) as Record<keyof ClientProcess, unknown>;
  const text = (value: unknown) =>
    typeof value === "string" && value.length <= TEXT_LENGTH_MAX ? value : "";
  return {
    host: text(fields.host),
    pid: parseCount(fields.pid),
    version: text(fields.version),
    uptimeSeconds: parseCount(fields.uptimeSeconds),
    callsPerSecond: parseCount(fields.callsPerSecond),
    inFlight: parseCount(fields.inFlight),
    commands: parseCount(fields.commands),
    queries: parseCount(fields.queries),
    localReads: parseCount(fields.localReads),
    transactions: parseCount(fields.transactions),
    failures: parseCount(fields.failures),
  };
}
