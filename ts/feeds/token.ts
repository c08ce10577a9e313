/** Where somebody was who followed the changes of a keyspace: a text that a program keeps, to go on from there. */
import { RaftKVError } from "../errors.ts";

/** How far a group's changes were given: all behind `after` but the first `given`. */
export interface Position {
  readonly group: number;
  readonly after: number;
  readonly given: number;
  /** How often the group was rewound before. Earlier releases neither write nor read it. */
  readonly rewinds: number;
}

/** Present values that were given: those of a range of hashes, as they were in a group behind an entry. */
export interface Given {
  readonly group: number;
  readonly index: number;
  readonly start: number;
  end: number;
  /**
   * Groups that have had some of the keys since; below 0 one that is given some, of whose changes those before that
   * are still to be read.
   */
  readonly heirs: Set<number>;
}

/** What a token says. */
export interface Place {
  readonly keyspace: string;
  /** Which keyspace of that name it is. Earlier releases neither write nor read it. */
  readonly number: number | null;
  /** The id of its cluster, likewise. */
  readonly cluster: string | null;
  readonly positions: readonly Position[];
  /** Transfers of which the sender's changes were all given, and the receiver's were not begun. */
  readonly handed: readonly string[];
  /** The hash from which on present values are still to come. */
  readonly presentFrom: number;
  /** Those that were given, and that have changes which are in them and come later; in the order of their ranges. */
  readonly pages: readonly Given[];
}

const VERSION = 1;

/** Makes a token. */
export function tokenOf(given: Place): string {
  const { keyspace, number, cluster, positions, handed, presentFrom, pages } = given;
  const groups = positions.map(({ group, after, given, rewinds }) =>
    rewinds === 0 ? [group, after, given] : [group, after, given, rewinds],
  );
  const ranges = pages.map(({ group, index, start, end, heirs }) => {
    return [group, index, start, end, ...heirs];
  });
  const place = [VERSION, keyspace, groups, handed, presentFrom, ranges, number, cluster];
  return Buffer.from(JSON.stringify(place)).toString("base64url");
}

/** Reads one. @throws `INVALID_OPTION` */
export function placeIn(token: unknown, keyspace: string): Place {
  const invalid = (why: string) =>
    new RaftKVError(
      "INVALID_OPTION",
      `from is ${why}. It has to be what \`token\` of an earlier watch was.`,
    );
  if (typeof token !== "string") throw invalid("no text");
  try {
    const place = JSON.parse(Buffer.from(token, "base64url").toString());
    const [version, name, groups, handed, presentFrom, ranges, number = null, cluster = null] =
      place;
    if (version !== VERSION) throw invalid("of another release");
    if (name !== keyspace) throw invalid(`of the keyspace ${String(name).slice(0, 80)}`);
    const numbers = [[presentFrom, number ?? 0], ...groups, ...ranges].flat();
    if (!numbers.every(Number.isSafeInteger)) throw invalid("damaged");
    if (cluster !== null && typeof cluster !== "string") throw invalid("damaged");
    const positions = (groups as number[][]).map(
      ([group = 0, after = 0, given = 0, rewinds = 0]) => {
        return { group, after, given, rewinds };
      },
    );
    const pages = (ranges as number[][]).map(
      ([group = 0, index = 0, start = 0, end = 0, ...heirs]) => {
        return { group, index, start, end, heirs: new Set(heirs) };
      },
    );
    const transfers = (handed as unknown[]).map(String);
    return { keyspace, number, cluster, positions, handed: transfers, presentFrom, pages };
  } catch (error) {
    throw error instanceof RaftKVError ? error : invalid("damaged");
  }
}
