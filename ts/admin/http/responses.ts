/** Writes the admin server's HTTP responses. */

import type { ServerResponse } from "node:http";
import { encodeValue } from "../../base/codec/value.ts";
import { type ErrorCode, RaftKVError } from "../../base/errors.ts";
import { errorFieldsOf } from "../json.ts";
import { type AdminResponse, type SendPart, VALUE_TYPE } from "./route.ts";

const STATUS: Partial<Record<ErrorCode, number>> = {
  ACCESS_DENIED: 401,
  NOT_FOUND: 404,
  NO_SUCH_KEYSPACE: 404,
  NO_SUCH_SHARD: 404,
  NO_SUCH_INDEX: 404,
  INDEX_CONFLICT: 409,
  UNIQUE_VIOLATION: 409,
  SHARD_BUSY: 409,
  RESTORE_IN_PROGRESS: 409,
  RESTORE_SUPERSEDED: 409,
  SPLIT_IMPOSSIBLE: 409,
  MERGE_IMPOSSIBLE: 409,
  INVALID_VALUE: 422,
  NOT_ACTIVE: 503,
  TIMEOUT: 504,
};
const STATUS_OF_ACTION = { fix: 400, retry: 503, reopen: 503, report: 500 } as const;

/** Sent with every response: no caching, MIME sniffing, framing or referrer. */
const HEADERS = {
  "cache-control": "no-store",
  "x-content-type-options": "nosniff",
  "x-frame-options": "DENY",
  "referrer-policy": "no-referrer",
};

/** Writes a response and ends it. */
export async function writeResponse(
  response: ServerResponse,
  answer: AdminResponse,
  signal: AbortSignal,
): Promise<void> {
  if ("json" in answer) {
    write(response, answer.status ?? 200, "application/json; charset=utf-8", toText(answer.json));
  } else if ("value" in answer) {
    write(response, 200, VALUE_TYPE, encodeValue(answer.value));
  } else if ("text" in answer) {
    for (const [name, value] of Object.entries(answer.headers ?? {})) {
      response.setHeader(name, value);
    }
    write(response, answer.status ?? 200, answer.type, answer.text);
  } else {
    response.writeHead(200, { ...HEADERS, "content-type": answer.type });
    response.flushHeaders();
    await answer.stream(sender(response, signal));
    response.end();
  }
}

/** Writes an error as JSON. Only the message of a `RaftKVError` is disclosed. */
export function writeError(response: ServerResponse, error: unknown, status?: number): void {
  const known =
    error instanceof RaftKVError
      ? error
      : new RaftKVError("INTERNAL", "the request failed with an unexpected error");
  const { code, message, action, outcome } = known;
  const text = toText({ error: { code, message, action, outcome, ...errorFieldsOf(known) } });
  if (response.headersSent) {
    response.destroy();
    return;
  }
  const statusCode = status ?? STATUS[code] ?? STATUS_OF_ACTION[action];
  // Unread body bytes would otherwise be parsed as the next request.
  response.setHeader("connection", "close");
  write(response, statusCode, "application/json; charset=utf-8", text);
}

function toText(json: unknown): string {
  return `${JSON.stringify(json)}\n`;
}

function write(
  response: ServerResponse,
  status: number,
  type: string,
  body: string | Uint8Array,
): void {
  const length = Buffer.byteLength(body);
  response.writeHead(status, { ...HEADERS, "content-type": type, "content-length": length });
  response.end(body);
}

function sender(response: ServerResponse, signal: AbortSignal): SendPart {
  return async (part) => {
    if (signal.aborted || response.write(part)) return;
    await new Promise<void>((resolve) => {
      const done = () => {
        response.off("drain", done);
        signal.removeEventListener("abort", done);
        resolve();
      };
      response.once("drain", done);
      signal.addEventListener("abort", done, { once: true });
    });
  };
}
