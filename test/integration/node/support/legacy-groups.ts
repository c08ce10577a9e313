/** Creates consensus groups as 0.1.0 did: every replica executes the commands in their logs. */
import { afterAll, beforeAll } from "vitest";
import { Core } from "../../../../ts/node/core/core.ts";

const { fleetRequest } = Core.prototype;

/** Selects the format of the groups that this process adds from now on, or of those with one name. */
export function setLegacyGroups(enabled: boolean, name = ""): void {
  function asLegacy(this: Core, ...[command, ...rest]: Parameters<Core["fleetRequest"]>) {
    const isMeant = command.type === "addGroup" && command.module.startsWith(`group:${name}`);
    return fleetRequest.call(this, isMeant ? { ...command, settings: {} } : command, ...rest);
  }
  Core.prototype.fleetRequest = enabled ? (asLegacy as typeof fleetRequest) : fleetRequest;
}

/** Makes all tests of the calling file add legacy groups. */
export function runOnLegacyGroups(): void {
  beforeAll(() => setLegacyGroups(true));
  afterAll(() => setLegacyGroups(false));
}
