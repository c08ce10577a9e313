/** Attaches private fields to existing objects. Unlike a WeakMap, reading one takes no hashing. */

/** A subclass adds its private fields to the object that its constructor receives. */
export class HiddenFields {
  constructor(object: object) {
    // biome-ignore lint/correctness/noConstructorReturn: this is the purpose of the class
    return object;
  }
}
