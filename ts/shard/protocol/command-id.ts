/** A command's idempotency key, as backups and restores carry it. */

/**
 * The command's encoded key, the hash of that key and the ID, and the stored reply. A restore
 * forgets the ID if the reply is empty.
 */
export type CommandId = readonly [key: Uint8Array, name: Uint8Array, reply: Uint8Array];
