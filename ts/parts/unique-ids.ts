/** Short ids for the calls of a part. */
import { randomUUID } from "node:crypto";

/** Holds 66 of a UUID's random bits. */
const PREFIX_LENGTH = 12;

/** Makes ids that no other instance makes. They are less than half as long as a UUID, and faster. */
export class UniqueIds {
  /** Identifies this instance. */
  readonly prefix: string = Buffer.from(randomUUID().replaceAll("-", ""), "hex")
    .toString("base64url")
    .slice(0, PREFIX_LENGTH);
  private count = 0;

  next(): string {
    return this.prefix + (this.count++).toString(36);
  }
}
