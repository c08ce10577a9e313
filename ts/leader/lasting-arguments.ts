/** Holds arguments for a module that does without copies: their parts may stay in its values as they are. */
import { holdValue, shareHeld } from "../codec/value.ts";

/** See the head of this file. */
export class LastingArguments {
  /** The last one that nobody can change, as it was given and as it is held. */
  private constant: unknown = undefined;
  private heldConstant: unknown = undefined;

  /** As `holdValue`. */
  hold(argument: unknown, bytesMax: number, partsMax: number): unknown {
    if (argument === this.constant) return this.heldConstant;
    const held = holdValue(argument, bytesMax, partsMax, true);
    if (shareHeld(argument, held)) {
      this.constant = argument;
      this.heldConstant = held;
    }
    return held;
  }
}
