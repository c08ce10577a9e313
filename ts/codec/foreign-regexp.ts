/**
 * A RegExp that another version of Node.js has written, and this one cannot make. It is written again as it came, so
 * the value that has it can be read, changed and removed here. Only to match with it throws.
 *
 * It is no real one with another pattern: a copy of that would match something else, and say nothing.
 */
export class ForeignRegExp {
  readonly source: string;
  readonly flags: string;
  /** What all ways to match call. As its own property it also has `structuredClone` refuse the object. */
  readonly exec: () => never;

  constructor(source: string, flags: string, cause: unknown) {
    this.source = source;
    this.flags = flags;
    this.exec = () => {
      const message = `Node.js ${process.version} does not know the RegExp /${source}/${flags}: run the version that wrote it`;
      throw new SyntaxError(message, { cause });
    };
  }
}

Object.setPrototypeOf(ForeignRegExp.prototype, RegExp.prototype);

/** The RegExp, or what stands for it. */
export function regExpOf(source: string, flags: string): RegExp | ForeignRegExp {
  try {
    return new RegExp(source, flags);
  } catch (error) {
    return new ForeignRegExp(source, flags, error);
  }
}
