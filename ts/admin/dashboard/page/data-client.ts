/** Requests for stored data, which need more access than the event stream. */
import { byId, setText } from "./dom.ts";
import { authorizationOf, cleanToken, storedToken, storeToken } from "./token.ts";

/** The browser's requests otherwise have no timeout. */
const REQUEST_TIMEOUT_MS = 30_000;

/** A failed request. The message is for the operator. */
export class RequestFailed extends Error {
  /** The token is insufficient, and the page is already prompting for another. */
  readonly isLocked: boolean;
  /** A requested change may have been applied nevertheless. */
  readonly mayHaveRun: boolean;

  constructor(message: string, { isLocked = false, mayHaveRun = false }) {
    super(message);
    this.isLocked = isLocked;
    this.mayHaveRun = mayHaveRun;
  }
}

/**
 * Sends the data token if one was entered, and otherwise the page's token. They are separate
 * because a data token cannot read the event stream. The server alone decides on access.
 */
export class DataClient {
  private readonly form = byId<HTMLFormElement>("unlock");
  private readonly input = byId<HTMLInputElement>("unlock-text");
  private readonly listeners: (() => void)[] = [];

  constructor() {
    this.form.addEventListener("submit", (event) => {
      event.preventDefault();
      storeToken("data", cleanToken(this.input.value));
      this.input.value = "";
      for (const listener of this.listeners) listener();
    });
  }

  /** Calls `listener` whenever a new token has been entered. */
  onToken(listener: () => void): void {
    this.listeners.push(listener);
  }

  /** Hides the prompt for a token. */
  dismiss(): void {
    this.form.hidden = true;
  }

  /** Posts to one of `DATA_PATHS`. `signal` discards the result. @throws RequestFailed */
  async post<T>(path: string, body: object, signal: AbortSignal): Promise<T> {
    const token = storedToken("data") ?? storedToken("page");
    let response: Response;
    let answer: unknown;
    try {
      // A relative URL also works behind a proxy that adds a path prefix.
      response = await fetch(path.slice(1), {
        method: "POST",
        headers: { "content-type": "application/json", ...authorizationOf(token) },
        body: JSON.stringify(body),
        signal: AbortSignal.any([signal, AbortSignal.timeout(REQUEST_TIMEOUT_MS)]),
      });
      answer = await response.json();
    } catch {
      throw new RequestFailed("The node is not responding.", { mayHaveRun: true });
    }
    signal.throwIfAborted();
    const isLocked = response.status === 401;
    this.form.hidden = !isLocked;
    if (response.ok) return answer as T;
    const { error } = Object(answer) as { error?: { message?: string; outcome?: string } };
    const message = sentence(error?.message ?? `the server answered ${response.status}`);
    if (isLocked) setText(byId("unlock-problem"), refusalOf(message));
    throw new RequestFailed(message, { isLocked, mayHaveRun: error?.outcome === "unknown" });
  }
}

/** The text to show for a failed request. It is empty if the token prompt explains the failure. */
export function problemOf(error: unknown): string {
  if (!(error instanceof RequestFailed)) return String(error);
  return error.isLocked ? "" : error.message;
}

function refusalOf(message: string): string {
  // The server's advice on an unknown token is for those who write their own requests.
  if (message.includes("`Authorization"))
    return "This token was refused: the server does not know it.";
  return storedToken("data") === undefined ? message : `This token was refused. ${message}`;
}

function sentence(message: string): string {
  return `${message.charAt(0).toUpperCase()}${message.slice(1)}${/[.?]$/.test(message) ? "" : "."}`;
}
