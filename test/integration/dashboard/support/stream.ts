/** Reads a dashboard's stream as its page does. */
import { SseParser } from "../../../../ts/admin/dashboard/page/sse-parser.ts";
import type { HistoryMessage, View } from "../../../../ts/admin/dashboard/types.ts";
import { generatedAuthorization } from "../../admin/support/requests.ts";

const LIMIT_MS = 20_000;

/** The history message and the first matching view. */
export interface StreamResult {
  readonly past: HistoryMessage;
  readonly view: View;
}

/** Requests the stream, by default with the generated token. */
export function openStream(address: string, token?: string, signal?: AbortSignal) {
  const headers: Record<string, string> =
    token === undefined ? generatedAuthorization(address) : { authorization: `Bearer ${token}` };
  return fetch(`http://${address}/dashboard/stream`, { headers, ...(signal && { signal }) });
}

/** Reads the stream until a view matches. */
export async function waitForView(
  address: string,
  isWanted: (view: View) => boolean,
  token?: string,
): Promise<StreamResult> {
  const looking = new AbortController();
  const limit = AbortSignal.any([looking.signal, AbortSignal.timeout(LIMIT_MS)]);
  const response = await openStream(address, token, limit);
  if (response.status !== 200) throw new Error(`the stream answered ${response.status}`);
  const messages = new SseParser();
  let past: HistoryMessage | undefined;
  try {
    for await (const text of response.body!.pipeThrough(new TextDecoderStream())) {
      for (const { event, data } of messages.add(text)) {
        if (event === "past") past = JSON.parse(data) as HistoryMessage;
        const view = event === "view" ? (JSON.parse(data) as View) : undefined;
        if (past !== undefined && view !== undefined && isWanted(view)) return { past, view };
      }
    }
    throw new Error("the stream has ended");
  } finally {
    looking.abort();
  }
}
