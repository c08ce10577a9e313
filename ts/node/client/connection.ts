/** A client from `connect`: an in-memory engine that only dials, and routes calls as members do. */
import { RaftKVError } from "../../base/errors.ts";
import { Deadline } from "../../base/flow/deadline.ts";
import { repeatUntil } from "../../base/flow/retry.ts";
import { checkOptions } from "../../base/validation.ts";
import { DEFAULT_CALL, DEFAULT_CALL_MS, inTurn } from "../../calls/call.ts";
import { loopbackClientSecret } from "../../cluster/membership/loopback-security.ts";
import { peerTlsConfig } from "../../cluster/membership/peer-security.ts";
import { RaftKVEventEmitter } from "../../config/logging/events.ts";
import type { ClientSettings } from "../../config/options/client-options.ts";
import type { NodeSettings } from "../../config/options/node-options.ts";
import { openEngine } from "../../replica/addon/engine.ts";
import type { Secrets } from "../../replica/addon/secret.ts";
import { reportCalls } from "../core/call-counts.ts";
import { Core } from "../core/core.ts";
import { MetadataFeed } from "../core/metadata-feed.ts";
import { Endpoint } from "../endpoint.ts";
import { type Gateway, LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";
import { clientMetrics, type MetricsOptions } from "../node-metrics.ts";
import type { Readiness } from "../readiness.ts";
import { ClientKeyspaces } from "./client-keyspaces.ts";
import { RouteClient } from "./route-client.ts";

/** Poll interval while a closing client waits for its calls in flight. */
const PENDING_CALLS_POLL_MS = 5;

/** Open from `connect` until `close`. Unlike a node, it never opens again. */
export class ClientConnection extends Endpoint {
  readonly isClient = true;
  readonly events: RaftKVEventEmitter;
  // These lead to credentials and values, which a logged handle must not reveal.
  readonly #opened: Gateway;
  readonly #keyspaces: ClientKeyspaces;
  private closing: Promise<void> | undefined;

  private constructor(opened: Gateway, routes: RouteClient) {
    super();
    this.events = opened.core.events;
    this.#opened = opened;
    this.#keyspaces = new ClientKeyspaces(opened.core, opened.keyspaces, routes);
  }

  get settings(): NodeSettings {
    return this.#opened.core.settings;
  }

  /** Resolves once a seed has sent the first routes. */
  static async open(settings: ClientSettings): Promise<ClientConnection> {
    if (settings.secret || settings.tls) return ClientConnection.dial(settings);
    const deadline = new Deadline(settings.connectTimeout);
    const dial = (secret: Secrets | undefined) => {
      const spent = deadline.isOver() ? settings.connectTimeout / 2 : deadline.spent;
      const connectTimeout = Math.ceil(settings.connectTimeout - spent);
      return ClientConnection.dial({ ...settings, secret, connectTimeout });
    };
    const first = await loopbackClientSecret(settings);
    try {
      return await dial(first);
    } catch (error) {
      if (!isRejection(error)) throw error;
      // A member that started after the first look may need the other choice.
      const second = await loopbackClientSecret(settings);
      if (second === first) throw withCredentialsHint(error);
      return dial(second);
    }
  }

  private static async dial(settings: ClientSettings): Promise<ClientConnection> {
    // Deriving certificates is slow and runs on another thread, so start it first.
    const credentials = peerTlsConfig(settings);
    credentials.catch(() => undefined);
    const core = await Core.openAlone("client", settings, new RaftKVEventEmitter(), [], openEngine);
    try {
      await core.engine.startDialing(await credentials);
      core.client.clock.holdsProcess = true;
      core.reporter = reportCalls(core);
      const keyspaces = new LocalKeyspaces(core, { holdsLeases: settings.localReads });
      const routes = new RouteClient(core, keyspaces);
      await routes.connect(settings.connectTimeout);
      core.feed = new MetadataFeed(core, routes);
      return new ClientConnection({ core, keyspaces }, routes);
    } catch (error) {
      await core.close();
      throw error;
    }
  }

  /** @throws `CLOSED` */
  gateway(): Gateway {
    const gateway = this.gatewayIfAny();
    if (gateway === undefined) throw closedError();
    return gateway;
  }

  /** The operations on whole keyspaces. @throws `CLOSED` */
  remote(): ClientKeyspaces {
    this.gateway();
    return this.#keyspaces;
  }

  /** Like `remote`, but yields if due. */
  access(): Promise<ClientKeyspaces> {
    return inTurn(async () => this.remote());
  }

  /** Rejects an operation that only members offer. @throws `ACCESS_DENIED` or `CLOSED` */
  member(): never {
    if (this.closing !== undefined) throw closedError();
    const message =
      "a client can only open keyspaces and use their data: run this operation on a member, " +
      "for example in the file passed to `raft-kv serve --module`. `npx raft-kv` has the admin API";
    throw new RaftKVError("ACCESS_DENIED", message);
  }

  /** The metrics of this client's calls. @throws `CLOSED` or `INVALID_OPTION` */
  async metrics(options: MetricsOptions = {}): Promise<string> {
    checkOptions(options, ["shards"], "option of metrics");
    const { core, keyspaces } = this.gateway();
    return clientMetrics(core, keyspaces);
  }

  readiness(): Readiness {
    if (this.closing === undefined) return this.#keyspaces.readiness();
    return { ready: false, reasons: ["the client is closed"] };
  }

  ref(): void {
    if (this.closing === undefined) this.#opened.core.engine.ref();
  }

  unref(): void {
    if (this.closing === undefined) this.#opened.core.engine.unref();
  }

  /** Idempotent, also for concurrent calls. */
  close(): Promise<void> {
    this.closing ??= this.delays.before(this.#opened, () => disconnect(this.#opened.core));
    return this.closing;
  }

  protected gatewayIfAny(): Gateway | undefined {
    return this.closing === undefined ? this.#opened : this.delays.gateway;
  }
}

function isRejection(error: unknown): error is RaftKVError {
  return error instanceof RaftKVError && error.code === "INVALID_OPTION";
}

function withCredentialsHint(cause: RaftKVError): RaftKVError {
  const message =
    `${cause.message}. Pass the members' clientSecret, secret or tls to connect. Members that ` +
    "have none admit only their own user, whose secret is in ~/.raft-kv/secret (RAFT_KV_HOME " +
    "replaces ~). To use members of another user that run without authentication, pass " +
    "insecure: true";
  return new RaftKVError(cause.code, message, { cause });
}

function closedError(): RaftKVError {
  const message = "the client is closed; call connect() for a new one";
  return new RaftKVError("CLOSED", message, { outcome: "not applied" });
}

/** Closes a client after its calls in flight. Reads get little time, since watches never stop. */
async function disconnect(core: Core): Promise<void> {
  const { client, reads, lookups } = core;
  const deadline = new Deadline(DEFAULT_CALL_MS);
  const isBusy = () =>
    client.inFlight + lookups.waiting > 0 ||
    (reads.inFlight > 0 && deadline.spent < DEFAULT_CALL.timeout);
  await repeatUntil(deadline, PENDING_CALLS_POLL_MS, () => !isBusy());
  await core.close();
}
