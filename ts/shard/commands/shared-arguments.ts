/** Captures the arguments of local commands for a module with `copies: false`. */
import { captureValue, shareCaptured } from "../../base/codec/value.ts";

/** Such a module's values may retain parts of their arguments. */
export class SharedArguments {
  /** The last immutable argument, as passed and as captured. */
  private constant: unknown = undefined;
  private heldConstant: unknown = undefined;

  /** Like `captureValue`, but reuses the capture of a repeated immutable argument. */
  hold(argument: unknown, bytesMax: number, partsMax: number): unknown {
    if (argument === this.constant) return this.heldConstant;
    const held = captureValue(argument, bytesMax, partsMax, true);
    if (shareCaptured(argument, held)) {
      this.constant = argument;
      this.heldConstant = held;
    }
    return held;
  }
}
