/** Resume tokens of watches. Applications store them, so the encoding must stay compatible. */
import { RaftKVError } from "../../base/errors.ts";

/** Progress in one group: all entries up to `after`, plus `given` items, were delivered. */
export interface Position {
  readonly group: number;
  readonly after: number;
  readonly given: number;
  /** How often the group was rewound before. Tokens from before 0.3.0 may lack it. */
  readonly rewinds: number;
}

/** A hash range whose initial values were delivered, as of a group's log index. */
export interface ScannedRange {
  readonly group: number;
  readonly index: number;
  readonly start: number;
  end: number;
  /**
   * Groups that have owned some of the keys since. A negated id marks a receiver whose feed has not
   * yet been read up to the transfer.
   */
  readonly laterOwners: Set<number>;
}

/** A decoded resume token. */
export interface ResumePoint {
  readonly keyspace: string;
  /** Distinguishes keyspaces that reuse a name. Tokens from before 0.3.0 may lack it. */
  readonly number: number | null;
  /** The cluster id. Tokens from before 0.3.0 may lack it. */
  readonly cluster: string | null;
  readonly positions: readonly Position[];
  /** Transfers that were reached in the sender's feed but not yet in the receiver's. */
  readonly handed: readonly string[];
  /** The hash at which the initial scan resumes. */
  readonly presentFrom: number;
  /** Scanned ranges that already reflect changes still to be read from the feed, in hash order. */
  readonly pages: readonly ScannedRange[];
}

const VERSION = 1;

/** Encodes a resume token. */
export function encodeToken(given: ResumePoint): string {
  const { keyspace, number, cluster, positions, handed, presentFrom, pages } = given;
  const groups = positions.map(({ group, after, given, rewinds }) =>
    rewinds === 0 ? [group, after, given] : [group, after, given, rewinds],
  );
  const ranges = pages.map(({ group, index, start, end, laterOwners }) => {
    return [group, index, start, end, ...laterOwners];
  });
  const fields = [VERSION, keyspace, groups, handed, presentFrom, ranges, number, cluster];
  return Buffer.from(JSON.stringify(fields)).toString("base64url");
}

/** Decodes and validates a resume token. @throws `INVALID_OPTION` */
export function decodeToken(token: unknown, keyspace: string): ResumePoint {
  const invalid = (why: string) =>
    new RaftKVError("INVALID_OPTION", `from is ${why}. Pass the \`token\` of an earlier watch.`);
  if (typeof token !== "string") throw invalid("not a string");
  try {
    const fields = JSON.parse(Buffer.from(token, "base64url").toString());
    const [version, name, groups, handed, presentFrom, ranges, number = null, cluster = null] =
      fields;
    if (version !== VERSION) throw invalid("a token of another release");
    if (name !== keyspace) throw invalid(`a token of the keyspace ${String(name).slice(0, 80)}`);
    const numbers = [[presentFrom, number ?? 0], ...groups, ...ranges].flat();
    if (!numbers.every(Number.isSafeInteger)) throw invalid("damaged");
    if (cluster !== null && typeof cluster !== "string") throw invalid("damaged");
    const positions = (groups as number[][]).map(
      ([group = 0, after = 0, given = 0, rewinds = 0]) => {
        return { group, after, given, rewinds };
      },
    );
    const pages = (ranges as number[][]).map(
      ([group = 0, index = 0, start = 0, end = 0, ...laterOwners]) => {
        return { group, index, start, end, laterOwners: new Set(laterOwners) };
      },
    );
    const transfers = (handed as unknown[]).map(String);
    return { keyspace, number, cluster, positions, handed: transfers, presentFrom, pages };
  } catch (error) {
    throw error instanceof RaftKVError ? error : invalid("damaged");
  }
}
