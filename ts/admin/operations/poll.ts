/** Polls for the completion of an admin operation. */

import { RaftKVError } from "../../base/errors.ts";
import { Deadline } from "../../base/flow/deadline.ts";
import { repeatUntil } from "../../base/flow/retry.ts";
import { ADMIN_POLL_MS, ADMIN_WAIT_MS } from "../../base/limits.ts";
import { afterEffect } from "../../calls/call.ts";
import type { AdminPorts } from "../ports.ts";

/**
 * Resolves once `reached` returns true. The operation has already started, so any error has an
 * unknown outcome.
 *
 * @throws `TIMEOUT`; the operation continues in the background
 */
export async function pollUntil(
  ports: AdminPorts,
  description: string,
  reached: () => boolean | Promise<boolean>,
  limit: number = ADMIN_WAIT_MS,
): Promise<void> {
  const poll = async () => {
    if (await reached()) return true;
    ports.checkFollows();
    return false;
  };
  if (await repeatUntil(new Deadline(limit), ADMIN_POLL_MS, () => poll().catch(afterEffect)))
    return;
  const seconds = Math.round(limit / 1000);
  const message = `${description}: still pending after ${seconds} s. The operation continues in the background; check again later`;
  throw new RaftKVError("TIMEOUT", message, { outcome: "unknown" });
}
