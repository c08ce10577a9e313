/** Roles: the keyspaces that the holder of a secret may read and write. */
import { RaftKVError } from "./errors.ts";

/** In a role's lists, stands for every keyspace. */
export const EVERY_KEYSPACE = "*";

/** What a request does with a keyspace. */
export type Right = "read" | "write";

/** A role's keyspaces, by name. `read` includes those of `write`. */
export interface Role extends Readonly<Record<Right, ReadonlySet<string>>> {
  readonly name: string;
}

const DENIAL = /^the role [\w-]+ may not (?:read|write) keyspace (\S+): /;

/** Whether a caller has a right. One without a role has all. */
export function may(role: Role | undefined, right: Right, keyspace: string): boolean {
  return role === undefined || role[right].has(keyspace) || role[right].has(EVERY_KEYSPACE);
}

/** @throws `ACCESS_DENIED` unless the caller has the right */
export function checkRight(role: Role | undefined, right: Right, keyspace: string): void {
  if (role !== undefined && !may(role, right, keyspace))
    throw deniedError(denialText(role.name, right, keyspace));
}

/** Explains a missing right. Its start is permanent: a refusal has no field for the keyspace. */
export function denialText(role: string, right: Right, keyspace: string): string {
  return `the role ${role} may not ${right} keyspace ${keyspace}: add it to roles.${role}.${right} on every member, or use another secret`;
}

/** The error for a `denialText`. */
export function deniedError(message: string): RaftKVError {
  return new RaftKVError("ACCESS_DENIED", message, { keyspace: DENIAL.exec(message)?.[1] });
}

/** The error for an operation that no role includes. `operation` follows "may not". */
export function beyondRoles({ name }: Role, operation: string): RaftKVError {
  const message = `the role ${name} may not ${operation}: a role only reads and writes the data of its keyspaces`;
  return new RaftKVError("ACCESS_DENIED", message);
}

/** Whether a call has failed for lack of a right, so that repeating it cannot help. */
export function isAccessDenied(error: unknown): error is RaftKVError {
  return error instanceof RaftKVError && error.code === "ACCESS_DENIED";
}
