/** When a member warns about a restore that holds keyspaces. */
import { expect, it, onTestFinished, vi } from "vitest";
import type { DirectoryState } from "../../../ts/cluster/directory/state.ts";
import type { Core } from "../../../ts/node/core/core.ts";
import { RestoreHolds } from "../../../ts/node/keyspaces/restore-holds.ts";

it("warns only about a restore that has itself lasted a minute", () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const emitWarning = vi.fn();
  const keyspaces = new Map<string, object>();
  const directory = { keyspaces } as unknown as DirectoryState;
  const holds = new RestoreHolds({ isOpen: true, emitWarning } as unknown as Core, { directory });
  const begin = () => {
    const hold = { by: "restore", since: Date.now() };
    keyspaces.set("jobs", { name: "jobs", settings: { hold } });
    holds.watch();
  };
  begin();
  keyspaces.clear();
  vi.advanceTimersByTime(59_600);
  begin();
  vi.advanceTimersByTime(59_000);
  expect(emitWarning).not.toHaveBeenCalled();
  vi.advanceTimersByTime(2_000);
  expect(emitWarning.mock.lastCall?.[0].message).toContain("If it was interrupted");
  keyspaces.clear();
  vi.advanceTimersByTime(60_000);
  expect([emitWarning.mock.calls.length, vi.getTimerCount()]).toEqual([1, 0]);
});
