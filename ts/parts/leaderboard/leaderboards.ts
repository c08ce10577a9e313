/** Leaderboards. */

import { checkArguments, checkString, invalidOption } from "../../base/validation.ts";
import { guardArguments } from "../../calls/argument-guards.ts";
import type { Keyspace } from "../../node/core-api.ts";
import { openPart, type PartOptions } from "../part.ts";
import { type BoardQuery, type Change, leaderboardsModule } from "./module.ts";
import type { Place } from "./ranking.ts";

export type { Place };

const COUNT_MAX = 1_000;

/**
 * Named boards that rank members by descending score, with ties ordered by member name. Created by
 * {@link openLeaderboards}.
 */
export class Leaderboards {
  private readonly keyspace: Keyspace<string, Change, number, BoardQuery, Place[]>;

  /** @internal Created by `openLeaderboards`. */
  constructor(keyspace: Keyspace<string, Change, number, BoardQuery, Place[]>) {
    this.keyspace = keyspace;
  }

  /**
   * Sets a member's score.
   *
   * @param name - The board's name.
   * @param member - The member's name.
   * @param score - A finite number.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async set(name: string, member: string, score: number): Promise<void> {
    await this.change(name, member, score, false);
  }

  /**
   * Atomically adds to a member's score, which starts at 0.
   *
   * @param name - The board's name.
   * @param member - The member's name.
   * @param points - A finite number, which may be negative.
   * @returns The new score.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async add(name: string, member: string, points: number): Promise<number> {
    return this.change(name, member, points, true);
  }

  /**
   * Removes a member from a board.
   *
   * @param name - The board's name.
   * @param member - The member's name.
   * @returns Whether the member was on the board.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async remove(name: string, member: string): Promise<boolean> {
    const change = { remove: checkString("member", member) };
    return (await this.keyspace.command(checkString("name of a board", name), change)) === 1;
  }

  /**
   * Removes a board and all its members.
   *
   * @param name - The board's name.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async clear(name: string): Promise<void> {
    await this.keyspace.command(checkString("name of a board", name), "clear");
  }

  /**
   * Lists the members with the highest scores.
   *
   * @param name - The board's name.
   * @param count - The number of members, from 1 to 1,000. Default: 10.
   * @returns The members in rank order.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.query`.
   */
  async top(name: string, count = 10): Promise<Place[]> {
    return this.query(name, { top: checkCount(count, 1) });
  }

  /**
   * Looks up a member's rank.
   *
   * @param name - The board's name.
   * @param member - The member's name.
   * @returns The rank, starting at 1, or `null` if the member has no score.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.query`.
   */
  async rank(name: string, member: string): Promise<number | null> {
    const [place] = await this.around(name, member, 0);
    return place?.rank ?? null;
  }

  /**
   * Lists a member and its neighbours in the ranking.
   *
   * @param name - The board's name.
   * @param member - The member's name.
   * @param count - The number of neighbours on each side, from 0 to 1,000. Default: 5.
   * @returns The members in rank order, or an empty array if the member has no score.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.query`.
   */
  async around(name: string, member: string, count = 5): Promise<Place[]> {
    return this.query(name, { around: checkString("member", member), count: checkCount(count, 0) });
  }

  private change(name: string, member: string, score: number, adds: boolean): Promise<number> {
    checkString("name of a board", name);
    checkString("member", member);
    if (!Number.isFinite(score)) throw invalidOption("The score", score, "a finite number");
    return this.keyspace.command(name, { member, score, adds });
  }

  private async query(name: string, query: BoardQuery): Promise<Place[]> {
    return (await this.keyspace.query(checkString("name of a board", name), query)) ?? [];
  }
}

guardArguments(Leaderboards, "leaderboards", {
  set: { takes: "name, member, score", remedy: "It always replaces the score of one member." },
  add: { takes: "name, member, points", remedy: "It always adds to the score of one member." },
  remove: { takes: "name, member", remedy: "Call it once for each member.", isHandler: true },
  clear: {
    takes: "name",
    remedy: "To remove one member, call remove(name, member).",
    isHandler: true,
  },
  top: {
    takes: "name, count",
    remedy: "For lower ranks, call around(). For ascending order, negate the scores.",
  },
  rank: "name, member",
  around: "name, member, count",
});

/**
 * Opens a set of leaderboards shared by all processes.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The node to use and the sharding policy.
 * @returns The leaderboards.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const boards = await openLeaderboards("games");
 * await boards.add("chess", "ada", 3);
 * const topTen = await boards.top("chess");
 * ```
 */
export async function openLeaderboards(
  name: string,
  options: PartOptions = {},
): Promise<Leaderboards> {
  checkArguments(arguments, "openLeaderboards(name, options)");
  return new Leaderboards(await openPart(name, leaderboardsModule, options));
}

function checkCount(count: number, least: number): number {
  if (Number.isInteger(count) && count >= least && count <= COUNT_MAX) return count;
  throw invalidOption(
    "The number of members",
    count,
    `a whole number from ${least} to ${COUNT_MAX}`,
  );
}
