/** RPC between the JS runtimes of nodes. */
import { decodeMessage, encodeBorrowed } from "../../base/codec/value.ts";
import {
  type BudgetName,
  ERROR_CODES,
  type ErrorAction,
  type ErrorCode,
  messageOf,
  RaftKVError,
} from "../../base/errors.ts";
import { Budget, overloaded } from "../../base/flow/budget.ts";
import { isClientNode } from "../../base/limits.ts";
import { beyondRoles, type Role } from "../../base/roles.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { HostCall } from "../../replica/host/host.ts";

/** Outgoing RPCs in flight. */
const CALLS_IN_FLIGHT_MAX = 10_000;
/** Longest RPC timeout that the engine allows. */
const CALL_WAIT_MS_MAX = 300_000;
/** Incoming RPCs handled concurrently. */
export const CALLS_ANSWERED_AT_ONCE_MAX = 10_000;

/** An RPC request. The codec must be able to encode its fields. */
export interface RpcMessage {
  readonly type: string;
  readonly [field: string]: unknown;
}

/** The identity of the calling node. */
export interface Caller {
  readonly node: number;
  readonly incarnation: number;
  /** False if the caller is a client or has not joined a cluster yet. */
  readonly isMember: boolean;
  /** Set if the caller is a client with a role. */
  readonly role?: Role | undefined;
}

/** Handles one RPC type. A thrown error is sent to the caller. */
export type RpcHandler = (message: RpcMessage, caller: Caller) => unknown;

/** Access control for an RPC type. */
export interface HandlerOptions {
  /** Also accepts calls from nodes that have no cluster yet. */
  readonly fromAnyone?: boolean;
  /** Also accepts calls from clients, which `fromAnyone` does not. Treat their input as untrusted. */
  readonly fromClients?: boolean;
  /** With `fromClients`: also from those with a role. The handler must check their rights. */
  readonly fromRoles?: boolean;
}

/** The reply and identity of the node at an address. */
export interface AddressReply {
  readonly node: number;
  readonly incarnation: number;
  /** 0 if the node has no cluster yet. */
  readonly cluster: number;
  readonly address: string;
  readonly reply: unknown;
}

/** The engine's RPC transport. It copies a body before returning. */
export type RpcTransport = Pick<NativeEngine, "callNode" | "callAddress" | "answerCall">;

interface SerializedError {
  readonly code: string;
  readonly message: string;
  readonly action: string;
  readonly outcome: string | undefined;
  readonly keyspace: string | undefined;
  readonly shard: string | undefined;
  readonly group: string | undefined;
  readonly node: string | undefined;
  readonly budget: BudgetName | undefined;
}

/** The wire format of a reply. */
type Answer =
  | { readonly ok: true; readonly value: unknown }
  | { readonly ok: false; readonly error: SerializedError };

interface Registration extends HandlerOptions {
  readonly handler: RpcHandler;
}

/** The calls in flight with one kind of peer. */
class CallBudgets {
  readonly outgoing = new Budget(CALLS_IN_FLIGHT_MAX);
  readonly incoming = new Budget(CALLS_ANSWERED_AT_ONCE_MAX);
}

const KNOWN_CODES = new Set<string>(ERROR_CODES);

/**
 * Sends and serves RPCs: a `{ type, ... }` request, answered by a value or an error.
 *
 * - Every request gets a reply, even a malformed one. If a handler hangs, the caller times out.
 * - Errors keep their code and outcome across the network.
 * - The number of calls in flight is bounded in both directions, separately for members and clients.
 * - Only members of this cluster may call, unless the handler sets `fromAnyone` or `fromClients`.
 * - A client with a role also needs `fromRoles`.
 */
export class NodeRpc {
  private readonly engine: RpcTransport;
  private readonly roles: readonly Role[];
  private readonly handlers = new Map<string, Registration>();
  private readonly members = new CallBudgets();
  private readonly clients = new CallBudgets();
  private readonly departureListeners: ((client: number) => void)[] = [];
  private closed: RaftKVError | undefined;

  constructor(engine: RpcTransport, roles: readonly Role[] = []) {
    this.engine = engine;
    this.roles = roles;
  }

  /** Registers the handler for an RPC type. */
  handle(type: string, handler: RpcHandler, options: HandlerOptions = {}): void {
    this.handlers.set(type, { ...options, handler });
  }

  /** The RPC types that have a handler. */
  get types(): string[] {
    return [...this.handlers.keys()];
  }

  /** Registers a listener for the end of a client's last connection. The client may reconnect. */
  onClientGone(listener: (client: number) => void): void {
    this.departureListeners.push(listener);
  }

  /** Notifies the listeners of `onClientGone`. */
  clientGone(client: number): void {
    for (const listener of this.departureListeners) listener(client);
  }

  /**
   * Calls another node and resolves to its handler's result.
   *
   * @throws The handler's error; `NO_LEADER` if the request was definitely not delivered; `TIMEOUT`
   *   if it may have been; `OVERLOADED`; `DATA_CLONE`.
   */
  async call(node: number, message: RpcMessage, timeoutMs: number): Promise<unknown> {
    const { outgoing } = this.budgetsOf(node);
    const body = this.begin(message, outgoing);
    try {
      return decodeReply(
        await this.engine.callNode(node, body, Math.min(timeoutMs, CALL_WAIT_MS_MAX)),
      );
    } finally {
      outgoing.release();
    }
  }

  /** Like `call`, for whichever node listens at an address. */
  async callAddress(
    address: string,
    message: RpcMessage,
    timeoutMs: number,
  ): Promise<AddressReply> {
    const { outgoing } = this.members;
    const body = this.begin(message, outgoing);
    try {
      const answer = await this.engine.callAddress(
        address,
        body,
        Math.min(timeoutMs, CALL_WAIT_MS_MAX),
      );
      const { node, incarnation, cluster } = answer;
      return {
        node,
        incarnation,
        cluster,
        address: answer.address,
        reply: decodeReply(answer.body),
      };
    } finally {
      outgoing.release();
    }
  }

  /** Dispatches an incoming request and sends the reply. Never throws. */
  receive(call: HostCall): void {
    const { incoming } = this.budgetsOf(call.node);
    if (incoming.isExhausted) {
      this.answer(call.ticket, failure(overloaded("incoming_rpcs", "retry later")));
      return;
    }
    incoming.spend();
    void this.run(call)
      .catch((error: unknown) => failure(error))
      .then((answer) => {
        incoming.release();
        this.answer(call.ticket, answer);
      });
  }

  /** Rejects new calls in both directions. Calls in flight run to completion. */
  close(error: RaftKVError): void {
    this.closed ??= error;
  }

  private budgetsOf(node: number): CallBudgets {
    return isClientNode(node) ? this.clients : this.members;
  }

  private begin(message: RpcMessage, outgoing: Budget): Uint8Array {
    if (this.closed !== undefined) throw this.closed;
    if (outgoing.isExhausted) {
      throw overloaded("outgoing_rpcs", "retry later");
    }
    const body = encodeBorrowed(message);
    outgoing.spend();
    return body;
  }

  private async run(call: HostCall): Promise<Answer> {
    if (this.closed !== undefined) throw this.closed;
    const message = decodeRequest(call.body);
    const handling = this.handlers.get(message.type);
    if (handling === undefined) {
      throw invalidRequest(`this node does not know calls of type ${JSON.stringify(message.type)}`);
    }
    const { node, incarnation, isMember } = call;
    const role = call.role === undefined ? undefined : this.roles[call.role];
    if (call.role !== undefined && role === undefined)
      throw invalidRequest("this node serves no roles");
    if (role !== undefined && !handling.fromRoles)
      throw beyondRoles(role, `make calls of type ${message.type}`);
    const isAllowed = isClientNode(node) ? handling.fromClients : isMember || handling.fromAnyone;
    if (isAllowed !== true) {
      throw invalidRequest(`calls of type ${message.type} are for nodes of this cluster`);
    }
    const value = await handling.handler(message, { node, incarnation, isMember, role });
    return { ok: true, value };
  }

  private answer(ticket: number, answer: Answer): void {
    let body: Uint8Array;
    try {
      body = encodeBorrowed(answer);
    } catch (error) {
      body = encodeBorrowed(failure(error));
    }
    try {
      this.engine.answerCall(ticket, body);
    } catch {
      // The engine is closing. The caller will see its connection drop.
    }
  }
}

function decodeRequest(body: Uint8Array): RpcMessage {
  let message: unknown;
  try {
    message = decodeMessage(body);
  } catch (cause) {
    throw invalidRequest("the call cannot be read", cause);
  }
  const isMessage =
    typeof message === "object" &&
    message !== null &&
    "type" in message &&
    typeof message.type === "string";
  if (!isMessage) throw invalidRequest("the call has no type");
  return message as RpcMessage;
}

function decodeReply(body: Uint8Array): unknown {
  const answer = decodeMessage(body) as Answer | null | undefined;
  if (answer?.ok === true) return answer.value;
  if (answer?.ok === false) throw deserializeError(answer.error);
  throw new RaftKVError("INTERNAL", "another node's answer cannot be read");
}

function failure(error: unknown): Answer {
  return { ok: false, error: serializeError(error) };
}

/** The error's `cause` is not sent. */
function serializeError(error: unknown): SerializedError {
  if (!(error instanceof RaftKVError)) {
    const message = messageOf(error);
    return serializeError(new RaftKVError("INTERNAL", message));
  }
  const { code, message, action, outcome, keyspace, shard, group, node, budget } = error;
  return { code, message, action, outcome, keyspace, shard, group, node, budget };
}

/** Unknown codes, such as those of a newer release, become `INTERNAL`. */
function deserializeError(image: SerializedError): RaftKVError {
  const { code, message, action, outcome, keyspace, shard, group, node, budget } = Object(
    image,
  ) as SerializedError;
  const known = KNOWN_CODES.has(code) ? (code as ErrorCode) : "INTERNAL";
  return new RaftKVError(known, String(message), {
    action: action as ErrorAction,
    outcome: outcome === "unknown" || outcome === "not applied" ? outcome : undefined,
    keyspace,
    shard,
    group,
    node,
    budget,
  });
}

function invalidRequest(message: string, cause?: unknown): RaftKVError {
  return new RaftKVError("INVALID_ARGUMENT", message, { cause, outcome: "not applied" });
}
