/** Builds the commands of a transaction's steps from their arguments. */
import { checkOptions, invalidOption } from "../../base/validation.ts";
import type { JobOptions } from "../queue/job.ts";
import type { AddJobCommand, Queue } from "../queue/queue.ts";
import type { StoreCommand } from "./module.ts";

/** Options of a write in a transaction. The timeout, signal and `id` belong to the whole of it. */
export interface StoreTtlOptions {
  /** Milliseconds until the key expires, or `Infinity` for no expiry. */
  readonly ttl?: number | undefined;
}

/** Adds the options to the command. @throws `INVALID_OPTION` for a name that is not `known` */
export function withOptions(
  command: StoreCommand,
  options: StoreTtlOptions | undefined,
  known: readonly string[] = ["ttl"],
): StoreCommand {
  if (options === undefined) return command;
  checkOptions(options, known);
  return { ...command, ...options };
}

/** The call that adds a job. @throws `INVALID_OPTION` or `DATA_CLONE` */
export function enqueueCommand(args: ArrayLike<unknown>): AddJobCommand {
  const [queue, data, options] = Array.from(args) as [Queue, unknown, JobOptions?];
  if (typeof queue?.addCommand !== "function")
    throw invalidOption("The first argument of enqueue", queue, "a queue from openQueue");
  return queue.addCommand(data, options);
}

/**
 * Like `enqueueCommand`, but also returns a function that prepares another job for each commit. Jobs
 * are ordered by when they were prepared, so the first is only a sample.
 */
export function enqueueCommands(args: readonly unknown[]): [AddJobCommand, () => AddJobCommand] {
  const sample = enqueueCommand(args);
  return [sample, () => (args[0] as Queue).addCommandLike(sample)];
}
