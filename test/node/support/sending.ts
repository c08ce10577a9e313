/** Has commands take the way by the engine although their node leads, as they do behind one that is sent again. */
import type { Core } from "../../../ts/core/core.ts";

/** Those go that way for which `isSent` says so; it is asked with their argument. */
export function sendSome({ client: { here } }: Core, isSent: (argument: unknown) => boolean): void {
  const command = here.command.bind(here);
  here.command = (route, key, argument, settings) =>
    isSent(argument) ? null : command(route, key, argument, settings);
}
