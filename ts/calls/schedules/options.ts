/** Validation of the options of `openSchedules`. */
import { checkOptions, invalidOption } from "../../base/validation.ts";

/** Options of `openSchedules`. */
export interface SchedulesOptions {
  /**
   * The lease duration of a run in milliseconds. After a crash, another process takes over within
   * this time. Default: 10,000.
   */
  readonly lease?: number;
}

const LEASE_MS_DEFAULT = 10_000;
const LEASE_MS_MIN = 500;
const LEASE_MS_MAX = 86_400_000;

/** Validates the options and applies defaults. @throws `INVALID_OPTION` */
export function checkSchedulesOptions(options: unknown): Required<SchedulesOptions> {
  checkOptions(options, ["lease"], "option of schedules");
  const { lease = LEASE_MS_DEFAULT } = options as SchedulesOptions;
  if (Number.isInteger(lease) && lease >= LEASE_MS_MIN && lease <= LEASE_MS_MAX) return { lease };
  const allowed = `a whole number of milliseconds from ${LEASE_MS_MIN} to ${LEASE_MS_MAX} (one day)`;
  throw invalidOption("lease", lease, allowed);
}
