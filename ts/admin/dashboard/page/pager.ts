/** Pagination by cursors. */
import { byId } from "./dom.ts";
import { type KeyspaceRoute, linkOf } from "./route.ts";

/** Previous and Next buttons. They change the page's address, which holds the cursors. */
export class Pager {
  private readonly element: HTMLElement;
  private readonly previous: HTMLButtonElement;
  private readonly next: HTMLButtonElement;
  private route: KeyspaceRoute | undefined;
  private following: string | null = null;

  /** Uses the elements `NAME-pages`, `NAME-previous` and `NAME-next`. */
  constructor(name: string) {
    this.element = byId(`${name}-pages`);
    this.previous = byId(`${name}-previous`);
    this.next = byId(`${name}-next`);
    this.previous.addEventListener("click", () => this.go((cursors) => cursors.slice(0, -1)));
    this.next.addEventListener("click", () => {
      const { following } = this;
      // A second click before the page has arrived has no cursor to follow.
      this.following = null;
      if (following !== null) this.go((cursors) => [...cursors, following]);
    });
  }

  /** Records that a route's page has arrived, with the cursor of the next one. */
  loaded(route: KeyspaceRoute | undefined, following: string | null): void {
    this.route = route;
    this.following = following;
    this.previous.disabled = !route?.cursors.length;
    this.next.disabled = following === null;
    this.element.hidden = this.previous.disabled && this.next.disabled;
  }

  private go(change: (cursors: readonly string[]) => readonly string[]): void {
    const { route } = this;
    if (route !== undefined) location.hash = linkOf(route, { cursors: change(route.cursors) });
  }
}
