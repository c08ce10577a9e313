/** The key that all streams of a keyspace share: their retention and the roster of consumers. */
import type { CommandContext } from "../../node/core-api.ts";
import { digits } from "./position.ts";

/** Field names are part of the data format. */
export interface Settings {
  /** The retention in milliseconds, or `null` to keep entries for ever. */
  keep: number | null;
  /** Grows with each change of `consumers`. */
  version: number;
  /** The latest version that has been applied to all heads. */
  enrolled: number;
  /** The marker of the last restore after which the roster was applied again, or 0. */
  restoredAt: number;
  consumers: (readonly [name: string, id: string])[];
  /** The ids of the last removed consumers, whose processes stop instead of joining again. */
  removed: string[];
}

/** Each returns the new settings. */
export type SettingsCommand =
  | { readonly type: "keep"; readonly keep: number | null }
  | { readonly type: "join" | "leave"; readonly name: string }
  | { readonly type: "restored"; readonly at: number }
  | { readonly type: "enrolled"; readonly version: number };

/** Each consumer adds to the cost of every append. */
export const CONSUMERS_MAX = 100;
const ID_DIGITS = 8;

export function defaultSettings(): Settings {
  return { keep: null, version: 0, enrolled: 0, restoredAt: 0, consumers: [], removed: [] };
}

export function idOf({ consumers }: Settings, name: string): string | undefined {
  return consumers.find((it) => it[0] === name)?.[1];
}

/** Returns `false` for an unknown command. A full roster ignores `join`. */
export function changeSettings(
  settings: Settings,
  command: SettingsCommand,
  context: CommandContext,
): boolean {
  if (command.type === "keep" && (command.keep === null || command.keep > 0)) {
    settings.keep = command.keep;
  } else if (command.type === "enrolled" && Number.isFinite(command.version)) {
    if (command.version === settings.version) settings.enrolled = command.version;
  } else if (command.type === "restored" && Number.isFinite(command.at)) {
    if (command.at !== settings.restoredAt) nextVersion(settings, context);
    settings.restoredAt = command.at;
  } else if ("name" in command && typeof command.name === "string") {
    const id = idOf(settings, command.name);
    if (command.type === "join" && id === undefined && settings.consumers.length < CONSUMERS_MAX) {
      const random = Math.floor(context.random() * 36 ** ID_DIGITS);
      settings.consumers.push([command.name, digits(random, ID_DIGITS)]);
    } else if (command.type === "leave" && id !== undefined) {
      settings.consumers = settings.consumers.filter((it) => it[1] !== id);
      settings.removed = [...settings.removed, id].slice(-CONSUMERS_MAX);
    } else return true;
    nextVersion(settings, context);
  } else return false;
  return true;
}

/** It follows the clock, so that it also exceeds the versions that a restore has undone. */
function nextVersion(settings: Settings, { now }: CommandContext): void {
  settings.version = Math.max(settings.version + 1, now);
}
