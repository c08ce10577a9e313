/**
 * A backup holds an application's consensus group like a keyspace with one range and at most one
 * key. Its name there has a prefix that no keyspace's name can have.
 */

const PREFIX = "group:";

/** The name of a consensus group in a backup. */
export function savedNameOf(group: string): string {
  return `${PREFIX}${group}`;
}

/** Whether a name in a backup stands for a consensus group. */
export function isSavedGroup(name: string): boolean {
  return name.startsWith(PREFIX);
}

/** The consensus group that a saved name stands for. */
export function groupOf(savedName: string): string {
  return savedName.slice(PREFIX.length);
}
