/** Pagination by cursors. */
import { byId } from "./dom.ts";

/** Previous and Next buttons. A cursor only leads forward, so those of earlier pages are kept. */
export class Pager {
  private readonly previous: HTMLButtonElement;
  private readonly next: HTMLButtonElement;
  private cursors: string[] = [];
  private following: string | null = null;

  /** Uses the buttons `NAME-previous` and `NAME-next`. Calls `load` when the page changes. */
  constructor(name: string, load: () => void) {
    this.previous = byId(`${name}-previous`);
    this.next = byId(`${name}-next`);
    this.previous.addEventListener("click", () => {
      this.back();
      load();
    });
    this.next.addEventListener("click", () => {
      // A second click before the page has arrived has no cursor to follow.
      if (this.following === null) return;
      this.cursors.push(this.following);
      this.following = null;
      this.previous.disabled = false;
      load();
    });
  }

  /** Selects the current page; `undefined` on the first. */
  get cursor(): string | undefined {
    return this.cursors.at(-1);
  }

  /** The current page's number, from 1. */
  get page(): number {
    return this.cursors.length + 1;
  }

  /** Records that the current page has arrived, with the cursor of the next one. */
  loaded(following: string | null): void {
    this.following = following;
    this.previous.disabled = this.cursors.length === 0;
    this.next.disabled = following === null;
  }

  /** Goes to the previous page. */
  back(): void {
    this.cursors.pop();
    this.following = null;
  }

  /** Goes to the first page. */
  reset(): void {
    this.cursors = [];
    this.loaded(null);
  }
}
