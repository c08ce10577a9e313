/** Confirmation prompts. */
import { createInterface } from "node:readline/promises";
import { escapeControls } from "../../base/escape.ts";

/** The user declined, or there is no terminal to prompt on. */
export class NotConfirmed extends Error {}

/** Resolves when the answer is yes. @throws NotConfirmed */
export async function confirm(question: string, yes: boolean): Promise<void> {
  if (yes) return;
  if (process.stdin.isTTY !== true || process.stderr.isTTY !== true) {
    throw new NotConfirmed(
      "this changes the cluster, and there is no terminal for confirmation: pass --yes",
    );
  }
  using terminal = createInterface({ input: process.stdin, output: process.stderr });
  // Ctrl-C and Ctrl-D reject the question or leave it pending.
  const answer = await new Promise<string | undefined>((resolve) => {
    const leave = () => resolve(undefined);
    // Defer, so that an answer that arrives together with EOF still counts.
    terminal.once("close", () => setImmediate(leave));
    terminal.question(`${escapeControls(question)} [y/N] `).then(resolve, leave);
  });
  if (answer === undefined) process.stderr.write("\n");
  else if (/^y(es)?$/i.test(answer.trim())) return;
  throw new NotConfirmed("nothing was changed");
}
