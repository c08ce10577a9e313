/**
 * The head's side of `ArchiveLock`: the FIFO list of processes that want to change the archive. The first
 * has the turn, and loses it unless it repeats its request in time, because it may have crashed.
 */
import type { ArchiveState } from "../state.ts";

/** Joins the list or renews a place in it, or leaves it if `duration` is 0. */
export interface TurnRequest {
  readonly process: string;
  readonly duration: number;
}

/** The wait of a process that has to repeat its request: it was dropped, or the turn has expired. */
export const ASK_AGAIN = -1;

/** Applies a request, and returns the process's `turnWait`. */
export function requestTurn(archive: ArchiveState, request: TurnRequest, now: number): number {
  const { process, duration } = request;
  const before = archive.turns ?? [];
  const holder = before[0]?.[0];
  // A renewal may have waited for the holder's own move, which locks the head.
  const turns = before.slice(isTurnTaken(archive, now) || holder === process ? 0 : 1);
  const place = turns.findIndex(([other]) => other === process);
  if (duration > 0) turns[place < 0 ? turns.length : place] = [process, duration];
  else if (place >= 0) turns.splice(place, 1);
  const first = turns[0]?.[0];
  if (first !== holder || first === process) archive.turnSince = now;
  archive.turns = turns;
  return turnWait(archive, process, now);
}

/** Whether a process has the turn. It also expires if the clock has gone back. */
export function isTurnTaken({ turns = [], turnSince = 0 }: ArchiveState, now: number): boolean {
  return Math.abs(now - turnSince) < (turns[0]?.[1] ?? 0);
}

/** Returns 0 if a process has the turn, `ASK_AGAIN`, or the milliseconds until the turn expires. */
export function turnWait(archive: ArchiveState, process: string, now: number): number {
  const { turns = [], turnSince = 0 } = archive;
  const place = turns.findIndex(([other]) => other === process);
  if (place < 0 || !isTurnTaken(archive, now)) return ASK_AGAIN;
  return place === 0 ? 0 : turnSince + (turns[0]?.[1] ?? 0) - now;
}
