/** Asks before something is changed. */
import { createInterface } from "node:readline/promises";
import { visible } from "../admin/visible.ts";

/** The person at the terminal does not want it, or there is nobody to ask. */
export class NotConfirmed extends Error {}

/** Resolves when the answer is yes. @throws NotConfirmed */
export async function confirm(question: string, yes: boolean): Promise<void> {
  if (yes) return;
  if (process.stdin.isTTY !== true || process.stderr.isTTY !== true) {
    throw new NotConfirmed("this changes the cluster, and there is no terminal to ask: give --yes");
  }
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  try {
    // Ctrl-C and Ctrl-D reject the question or leave it open, by the version of Node.js.
    const answer = await new Promise<string | undefined>((resolve) => {
      const leave = () => resolve(undefined);
      // A last line that comes together with the end of the input counts.
      terminal.once("close", () => setImmediate(leave));
      terminal.question(`${visible(question)} [y/N] `).then(resolve, leave);
    });
    if (answer === undefined) process.stderr.write("\n");
    else if (/^y(es)?$/i.test(answer.trim())) return;
  } finally {
    terminal.close();
  }
  throw new NotConfirmed("nothing was changed");
}
