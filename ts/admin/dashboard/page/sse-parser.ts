/** Parses server-sent events. */

/** A message. */
export interface Message {
  readonly event: string;
  readonly data: string;
}

/** An incremental parser that accepts arbitrary chunk boundaries. */
export class SseParser {
  private rest = "";

  /** Returns the messages that this chunk completes. */
  add(chunk: string): Message[] {
    const parts = (this.rest + chunk).split("\n\n");
    this.rest = parts.pop() ?? "";
    return parts.map(read);
  }
}

function read(part: string): Message {
  let event = "message";
  const data: string[] = [];
  for (const line of part.split("\n")) {
    if (line.startsWith("event: ")) event = line.slice("event: ".length);
    else if (line.startsWith("data: ")) data.push(line.slice("data: ".length));
  }
  return { event, data: data.join("\n") };
}
