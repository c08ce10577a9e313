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
  const given = new URLSearchParams(parameters).get("token");
  if (location.hash.startsWith("#/") || given === null || given === "") return false;
  const fragment = route === undefined ? "" : `#${route}`;
  history.replaceState(null, "", location.pathname + location.search + fragment);
  storeToken("page", given);
  storeToken("data", "");
  return true;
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
  private asked = false;

  constructor(given: (token: string) => void) {
    this.form.addEventListener("submit", (event) => {
      event.preventDefault();
      const token = this.input.value.trim();
      storeToken("page", token);
      this.asked = true;
      given(token);
    });
  }

  /** Shows the form, with an error if the previous token was rejected. */
  show(): void {
    this.form.hidden = false;
    setText(byId("token-problem"), this.asked ? "That is not the token of this server." : "");
    this.input.select();
    this.input.focus();
  }

  hide(): void {
    this.form.hidden = true;
  }
}
