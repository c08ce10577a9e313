/** The page's connection to the node. */
import { Backoff } from "../../../base/flow/backoff.ts";
import type { HistoryMessage, View } from "../types.ts";
import { SseParser } from "./sse-parser.ts";
import { authorizationOf } from "./token.ts";

/** Says why the connection was lost, given the name of its server. */
type Reason = (server: string) => string;

/** The connection's state. */
export type ConnectionState =
  | { readonly name: "connecting" }
  | { readonly name: "live" }
  /** Reconnects automatically. */
  | { readonly name: "lost"; readonly reason: Reason }
  /** The token is missing or wrong. */
  | { readonly name: "refused"; readonly hadToken: boolean };

/** Stream callbacks. */
export interface Listener {
  onPast(past: HistoryMessage): void;
  onView(view: View): void;
  onCondition(condition: ConnectionState): void;
}

const RECONNECT_BACKOFF = new Backoff(500, 5_000);
/** Messages arrive every second, so a connection idle for this long is considered dead. */
const IDLE_TIMEOUT_MS = 5_000;

/**
 * Reads the event stream, and reconnects with exponential backoff after a failure or idle timeout.
 * Uses `fetch` because `EventSource` cannot send an Authorization header.
 */
export class Stream {
  private readonly listener: Listener;
  private token: string | undefined;
  private generation = 0;
  private attempts = 0;

  constructor(listener: Listener, token: string | undefined) {
    this.listener = listener;
    this.token = token;
  }

  /** Connects, optionally with a new token, replacing any previous connection. */
  start(token = this.token): void {
    this.token = token;
    this.attempts = 0;
    this.listener.onCondition({ name: "connecting" });
    void this.run(++this.generation);
  }

  private async run(generation: number): Promise<void> {
    while (generation === this.generation) {
      const reason = await this.connect(generation);
      if (generation !== this.generation) return;
      if (reason === undefined) {
        this.listener.onCondition({ name: "refused", hadToken: this.token !== undefined });
        return;
      }
      this.listener.onCondition({ name: "lost", reason });
      const wait = RECONNECT_BACKOFF.delayMs(this.attempts++);
      await new Promise((resolve) => setTimeout(resolve, wait));
    }
  }

  /** Reads until disconnected. Returns the reason, or `undefined` if the token was rejected. */
  private async connect(generation: number): Promise<Reason | undefined> {
    const silence = new AbortController();
    let timer = setTimeout(() => silence.abort(), IDLE_TIMEOUT_MS);
    try {
      const headers = authorizationOf(this.token);
      const { signal } = silence;
      const response = await fetch("dashboard/stream", { headers, signal, cache: "no-store" });
      if (response.status === 401) return undefined;
      if (!response.ok || response.body === null) return await reasonOf(response);
      const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
      const messages = new SseParser();
      for (;;) {
        const { done, value } = await reader.read();
        if (done) return (server) => `${server} ended the stream`;
        if (generation !== this.generation) {
          silence.abort();
          return () => "";
        }
        clearTimeout(timer);
        timer = setTimeout(() => silence.abort(), IDLE_TIMEOUT_MS);
        for (const message of messages.add(value)) this.dispatch(message.event, message.data);
      }
    } catch {
      const what = silence.signal.aborted ? "stopped sending updates" : "is not responding";
      return (server) => `${server} ${what}`;
    } finally {
      clearTimeout(timer);
    }
  }

  private dispatch(event: string, data: string): void {
    if (event === "past") this.listener.onPast(JSON.parse(data) as HistoryMessage);
    if (event !== "view") return;
    this.attempts = 0;
    this.listener.onCondition({ name: "live" });
    this.listener.onView(JSON.parse(data) as View);
  }
}

async function reasonOf(response: Response): Promise<Reason> {
  const answer: unknown = await response.json().catch(() => null);
  const { error } = Object(answer) as { error?: { message?: string } };
  return (server) => `${server} is unavailable (${error?.message ?? `HTTP ${response.status}`})`;
}
