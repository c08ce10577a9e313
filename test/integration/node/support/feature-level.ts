/** Clusters below the newest feature level. */
import { onTestFinished, vi } from "vitest";
import { LevelRaiser } from "../../../../ts/cluster/membership/level-raiser.ts";

/** Until the test ends, nodes enable no level by themselves, like those of 0.5.0. */
export function keepLevelLow(): void {
  const start = vi.spyOn(LevelRaiser.prototype, "start").mockResolvedValue();
  const update = vi.spyOn(LevelRaiser.prototype, "update").mockReturnValue();
  onTestFinished(() => {
    start.mockRestore();
    update.mockRestore();
  });
}
