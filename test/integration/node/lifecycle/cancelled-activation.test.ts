/** A restarting node keeps waiting for a majority unless it is closed. */
import { expect, it, onTestFinished, vi } from "vitest";
import { DEFAULT_CALL_MS } from "../../../../ts/calls/call.ts";
import { type Activating, untilCancelled } from "../../../../ts/node/lifecycle-states.ts";

it("an activation step gets one call timeout to finish after it is cancelled", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const [cancel, ended] = [new AbortController(), vi.fn()];
  untilCancelled({ cancel } as Activating, new Promise(() => undefined)).catch(ended);
  await vi.advanceTimersByTimeAsync(3 * DEFAULT_CALL_MS);
  cancel.abort();
  await vi.advanceTimersByTimeAsync(DEFAULT_CALL_MS - 1);
  expect(ended).not.toHaveBeenCalled();
  await vi.advanceTimersByTimeAsync(1);
  expect(ended.mock.calls).toMatchObject([[{ code: "NO_LEADER" }]]);
});
