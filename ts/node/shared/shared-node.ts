/** The `shared` option: several processes on one data directory. */

import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { RaftKVError } from "../../base/errors.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { repeatUntil } from "../../base/flow/retry.ts";
import { redactedMessage, shareable } from "../../base/redaction.ts";
import { asError, callError } from "../../calls/call.ts";
import { peerTlsConfig } from "../../cluster/membership/peer-security.ts";
import type { NodeSettings } from "../../config/options/node-options.ts";
import { reportCalls } from "../core/call-counts.ts";
import { MetadataFeed } from "../core/metadata-feed.ts";
import type { SharedMember } from "../core/ports.ts";
import type { Gateway } from "../keyspaces/local-keyspaces.ts";
import type { Readiness } from "../readiness.ts";
import { finishDirectCalls } from "./direct-calls.ts";
import { SharedFiles } from "./files.ts";
import { LocalMember, type MemberLifecycle } from "./local-member.ts";
import { FAST_POLL_MS, MemberView } from "./member-view.ts";

const LOOPBACK = "127.0.0.1:0";
/** Interval between attempts at the lock while the member does not answer. */
const LOCK_POLL_MS = 100;
/** Interval between the member's checks of its record, and the delay after a failed takeover. */
const RETRY_MS = 1_000;
/** How long the lock is left to a designated successor. */
const SUCCESSOR_WAIT_MS = 3_000;
/** How long to wait for a member that makes no progress. */
const MEMBER_WAIT_MS = 10_000;
/** A takeover shorter than this does not affect readiness, because calls wait for it. */
const UNREADY_AFTER_MS = 3_000;

/**
 * One process of a shared node.
 *
 * The application always calls through a client, which has a member's rights but no replicas. The
 * process that holds the data directory's lock also runs the member, and its client calls that
 * directly. To a client, a takeover is an ordinary restart of the member: its session, handles and
 * watches are unaffected, and retries are deduplicated. Only the operating system's lock decides
 * who the member is. Everything else, such as the published address, is a hint.
 */
export class SharedNode implements SharedMember {
  readonly member: LocalMember;
  private readonly client: Gateway;
  private readonly settings: NodeSettings;
  private readonly view: MemberView;
  private readonly closed = new AbortController();
  private competing: Promise<void> | undefined;
  /** Until then, the published address may be left over from an earlier run. */
  private hasTriedLock = false;
  private isStarted = false;
  private startFailure: Error | undefined;
  private handover: { readonly successor: number | undefined; readonly since: number } | undefined;

  /** @throws `STORAGE_FAILED` */
  constructor(client: Gateway, settings: NodeSettings, lifecycle: MemberLifecycle) {
    const files = new SharedFiles(settings.dataDir);
    this.client = client;
    // Every user of the machine can reach a loopback port, but only the owner can read the secret.
    this.settings =
      settings.listen === undefined
        ? {
            ...settings,
            listen: LOOPBACK,
            secret: files.secret(),
            clientSecret: undefined,
            tls: undefined,
          }
        : settings;
    this.member = new LocalMember(lifecycle, client, this.settings, files);
    this.view = new MemberView(client, () => (this.hasTriedLock ? this.member.record() : {}));
    client.core.feed = new MetadataFeed(client.core, this.view);
    client.core.sharedMember = this;
    client.core.reporter = reportCalls(client.core);
  }

  get node(): number {
    return this.view.node;
  }

  get unreachable(): Map<number, Date> {
    return new Map(this.view.status?.unreachable);
  }

  /** The address of the member's admin server, or `null`. */
  get adminAddress(): string | null {
    return this.view.status?.adminAddress ?? null;
  }

  /** Resolves once a member answers, in this process or another. @throws The errors of `activate` */
  async start(cancel: AbortSignal): Promise<void> {
    const { settings, view, member } = this;
    const address = await clientAddress(settings);
    await this.client.core.engine.listen({ ...address, ...(await peerTlsConfig(settings)) });
    this.competing = this.compete();
    const deadline = new Deadline(MEMBER_WAIT_MS);
    let previous: string | undefined;
    const hasAnswered = await repeatUntil(deadline, FAST_POLL_MS, () => {
      if (view.status !== undefined) return true;
      if (cancel.aborted) throw callError("CLOSED", "not applied", {});
      if (this.startFailure !== undefined) throw this.startFailure;
      const { heartbeat } = member.record();
      if (heartbeat !== previous) deadline.renew();
      previous = heartbeat;
      return false;
    });
    if (!hasAnswered) {
      throw new RaftKVError(
        "DATA_DIR_LOCKED",
        `the process that holds ${settings.dataDir} does not answer (${view.failure?.message ?? "timeout"}). ` +
          "Give all processes the same options, including shared: true",
      );
    }
    this.isStarted = true;
  }

  async announce(modules: readonly string[]): Promise<void> {
    const { view } = this;
    await this.member.bind(modules);
    const deadline = new Deadline(MEMBER_WAIT_MS);
    let missing: string | undefined;
    const areServed = await repeatUntil(deadline, FAST_POLL_MS, () => {
      this.client.core.checkOpen();
      missing = modules.find((module) => !view.status?.served.includes(module));
      if (missing === undefined) return true;
      this.client.core.feed?.outdated();
      // The member is binding it, which may have to wait for other nodes.
      if (!view.isSuspect && view.status?.bound.includes(missing)) deadline.renew();
      return false;
    });
    if (areServed) return;
    if (view.isSuspect) throw callError("NO_LEADER", "not applied", {});
    throw new RaftKVError(
      "MODULE_NOT_BOUND",
      `the process that holds ${this.settings.dataDir} has not opened ${missing}, and has others ` +
        "that this process lacks. Open the same keyspaces and groups at startup in every " +
        "process, with new ones last, or restart all processes together",
      { outcome: "not applied" },
    );
  }

  syncFleet(): Promise<void> {
    return this.view.sync("fleet");
  }

  /** The member's readiness. */
  readiness(): Readiness {
    const { status, silenceMs } = this.view;
    if (status !== undefined && silenceMs < UNREADY_AFTER_MS) return status.readiness;
    return { ready: false, reasons: ["the process that holds the data directory does not answer"] };
  }

  /** Closes the client and then the member, which answers its last calls. */
  async close(): Promise<void> {
    this.closed.abort();
    try {
      await finishDirectCalls(this.client.core);
      await this.client.core.close();
    } finally {
      await this.member.stop();
      await this.competing;
    }
  }

  /** Takes the lock whenever it becomes free, until this process closes. Never rejects. */
  private async compete(): Promise<void> {
    const { member, view } = this;
    const { signal } = this.closed;
    while (!signal.aborted) {
      let delay = RETRY_MS;
      try {
        if (member.lifecycle.isInactive && view.isSuspect && !this.isLockReserved())
          await member.tryStart();
        this.hasTriedLock = true;
        await member.serve();
        member.repairRecord();
        if (member.lifecycle.isInactive) delay = LOCK_POLL_MS;
      } catch (error) {
        if (!this.isStarted) this.startFailure = asError(error);
        else if (!signal.aborted) this.warnOfTakeover(error);
      }
      await pause(delay, signal, true);
    }
  }

  private warnOfTakeover(cause: unknown): void {
    const code = cause instanceof RaftKVError ? cause.code : "INTERNAL";
    const what = `could not take over ${this.settings.dataDir}`;
    const warning = new RaftKVError(code, `${what}: ${asError(cause).message}`, { cause });
    this.client.core.emitWarning(shareable(warning, `${what}: ${redactedMessage(cause)}`));
  }

  private isLockReserved(): boolean {
    const { successor } = this.member.record();
    const now = performance.now();
    if (!this.handover || this.handover.successor !== successor)
      this.handover = { successor, since: now };
    if (successor === undefined || successor === this.client.core.nodeId) return false;
    return now - this.handover.since < SUCCESSOR_WAIT_MS;
  }
}

/** A free port on the member's interface, to which leaders send change notifications. */
async function clientAddress({
  listen = LOOPBACK,
  advertise,
}: NodeSettings): Promise<{ readonly listen: string; readonly advertise?: string }> {
  const withPort = (address: string, port: number) => address.replace(/\d+$/, String(port));
  if (advertise === undefined) return { listen: withPort(listen, 0) };
  // The advertised port must be known before listening. `exclusive` bypasses node:cluster.
  const host = listen.replace(/^\[|\]?:\d+$/g, "");
  const probe = createServer().listen({ host, port: 0, exclusive: true });
  try {
    await once(probe, "listening");
  } catch {
    // The engine reports what is wrong with the address.
    return { listen: withPort(listen, 0) };
  }
  const { port } = probe.address() as AddressInfo;
  await once(probe.close(), "close");
  return { listen: withPort(listen, port), advertise: withPort(advertise, port) };
}
