/** Screen reader announcements. */
import { byId, setText } from "./dom.ts";

/** The minimum interval between announcements. */
const QUIET_MS = 8_000;

/** Throttles and coalesces updates of the ARIA live region. */
export class Announcer {
  private readonly element = byId("announcer");
  private readonly waiting = new Map<string, string>();
  private timer: ReturnType<typeof setTimeout> | undefined;
  private last = Number.NEGATIVE_INFINITY;

  /** Queues an announcement, replacing any pending one on the same topic. */
  announce(topic: string, text: string): void {
    this.waiting.set(topic, text);
    if (this.timer !== undefined) return;
    const wait = Math.max(0, this.last + QUIET_MS - performance.now());
    this.timer = setTimeout(() => this.flush(), wait);
  }

  private flush(): void {
    this.timer = undefined;
    this.last = performance.now();
    setText(this.element, [...this.waiting.values()].join(". "));
    this.waiting.clear();
  }
}
