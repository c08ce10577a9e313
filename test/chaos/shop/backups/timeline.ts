/** Tracks which events in the journals apply to the running shop, and to each copy of it. */
import { type Extent, Journal, type Span } from "../journal.ts";

/** What was known at some moment before a copy began. */
export interface Mark {
  readonly era: number;
  readonly applying: Extent;
}

/** The events that apply to a copy. */
export interface CopySpan extends Required<Span> {
  /** The callers that ran before an exact restore that may precede the copy. */
  readonly beforeRestore: Extent;
}

export class Timeline {
  /** The folder with the journals. */
  readonly folder: string;
  undoneFrom: Extent = {};
  isRestoring = false;
  /** Changes when an exact restore begins or ends. */
  private era = 0;

  constructor(folder: string) {
    this.folder = folder;
  }

  mark(): Mark {
    const applying = this.isRestoring ? {} : { ...Journal.extent(this.folder), ...this.undoneFrom };
    return { era: this.era, applying };
  }

  /** The span of a copy that began after `mark` and has ended. It may be from after a restore. */
  spanSince(mark: Mark): CopySpan {
    const until = Journal.extent(this.folder);
    const undoneFrom = undoneAfter(mark.era === this.era ? mark.applying : {}, until);
    return { until, undoneFrom, beforeRestore: this.isRestoring ? until : this.undoneFrom };
  }

  beginRestore(): void {
    this.isRestoring = true;
    this.era++;
  }

  /** The shop has returned to a copy with this span. */
  endRestore({ undoneFrom }: CopySpan): void {
    this.undoneFrom = undoneAfter(undoneFrom, Journal.extent(this.folder));
    this.isRestoring = false;
    this.era++;
  }
}

/** Names all of `callers`, so that none of their events beyond `applying` count. */
function undoneAfter(applying: Extent, callers: Extent): Extent {
  return Object.fromEntries(Object.keys(callers).map((name) => [name, applying[name] ?? 0]));
}
