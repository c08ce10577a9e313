/**
 * A placeholder for a stored RegExp that this Node.js version cannot compile. It is re-encoded
 * unchanged, so the enclosing value stays usable; only matching throws.
 *
 * It is deliberately not a real RegExp with a dummy pattern, whose copies would silently match the
 * wrong strings.
 */
export class UnsupportedRegExp {
  readonly source: string;
  readonly flags: string;
  /** Called by all matching methods. As an own property, it also makes `structuredClone` throw. */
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

Object.setPrototypeOf(UnsupportedRegExp.prototype, RegExp.prototype);

/** Compiles a RegExp, or returns a placeholder if its syntax is unsupported. */
export function regExpOf(source: string, flags: string): RegExp | UnsupportedRegExp {
  try {
    return new RegExp(source, flags);
  } catch (error) {
    return new UnsupportedRegExp(source, flags, error);
  }
}
