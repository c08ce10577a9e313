/** The access tokens: read from the URL fragment or a form, and stored per tab. */
import { byId, setText } from "./dom.ts";

/** The page's token opens the event stream. The data token, if any, opens keys and jobs. */
export type TokenKind = "page" | "data";

const STORAGE_KEYS = { page: "raft-kv-token", data: "raft-kv-data-token" } as const;
/** Serves until the next reload if the browser has no storage. */
const tokens = new Map<TokenKind, string>();

/** Moves a token from the URL to the tab's storage. Returns whether there was one. */
export function takeTokenFromUrl(): boolean {
  // A page's address may follow, as in `#token=TOKEN#/groups`.
  const [, parameters, route] = location.hash.split("#");
  // In a query a plus sign means a space, which no token has.
  const given = new URLSearchParams(parameters?.replaceAll("+", "%2B")).get("token");
  if (location.hash.startsWith("#/") || given === null || given === "") return false;
  const fragment = route === undefined ? "" : `#${route}`;
  history.replaceState(null, "", location.pathname + location.search + fragment);
  storeToken("page", cleanToken(given));
  storeToken("data", "");
  return true;
}

/** Removes what copying adds around a token: spaces, invisible characters and a pair of quotes. */
export function cleanToken(text: string): string {
  const trimmed = text.replace(/\p{Cf}/gu, "").trim();
  return /^["'`“”„‘’«»].+["'`“”‘’«»]$/s.test(trimmed) ? trimmed.slice(1, -1).trim() : trimmed;
}

/** The header for a token. `fetch` would throw on characters that no valid token has anyway. */
export function authorizationOf(token: string | undefined): Record<string, string> {
  return token === undefined ? {} : { authorization: `Bearer ${token.replace(/[^!-~]/g, "?")}` };
}

/** Returns `undefined` if no such token was given. */
export function storedToken(kind: TokenKind): string | undefined {
  try {
    return (tokens.get(kind) ?? sessionStorage.getItem(STORAGE_KEYS[kind])) || undefined;
  } catch {
    return undefined;
  }
}

/** Remembers a token for this tab. An empty one forgets it. */
export function storeToken(kind: TokenKind, token: string): void {
  tokens.set(kind, token);
  try {
    sessionStorage.setItem(STORAGE_KEYS[kind], token);
  } catch {
    // Without storage, the form appears again after a reload.
  }
}

/** The form that asks for the page's token. */
export class TokenForm {
  private readonly form = byId<HTMLFormElement>("token");
  private readonly input = byId<HTMLInputElement>("token-text");

  constructor(given: (token: string) => void) {
    this.form.addEventListener("submit", (event) => {
      event.preventDefault();
      const token = cleanToken(this.input.value);
      storeToken("page", token);
      given(token);
    });
  }

  /** Shows the form, with an error if the previous token was rejected. */
  show(wasRefused: boolean): void {
    this.form.hidden = false;
    const refusal = "This token was refused: it is not the token of this server.";
    setText(byId("token-problem"), wasRefused ? refusal : "");
    this.input.select();
    this.input.focus();
  }

  hide(): void {
    this.form.hidden = true;
  }
}
