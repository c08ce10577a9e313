/**
 * Notes on objects of others, which nobody else sees and which go with them: what a `WeakMap` is for. But one of
 * those takes a tenth of the time where each request has a note.
 */

/** A class that extends it gives its private fields to an object that is there. */
class Given {
  constructor(object: object) {
    // biome-ignore lint/correctness/noConstructorReturn: that is what it is for
    return object;
  }
}

/** Notes of one kind. */
export type Notes<Note> = Pick<WeakMap<object, Note>, "get"> & {
  set(object: object, note: Note): void;
};

/** Makes a kind of notes of its own. */
export function newNotes<Note>(): Notes<Note> {
  return class Noted extends Given {
    #note: Note | undefined;

    static get(object: object): Note | undefined {
      return #note in object ? object.#note : undefined;
    }

    static set(object: object, note: Note): void {
      (#note in object ? object : new Noted(object)).#note = note;
    }
  };
}
