/** Derives the fields and terms of declared indexes from the type of a module's value. */
import type { Term } from "../../base/indexes/terms.ts";

/** The fields of a value that can be indexed. Paths of more than four names are not checked. */
export type FieldOf<Value> =
  | PathIn<Value>
  | ([ElementPathIn<Value>] extends [never] ? never : { readonly each: ElementPathIn<Value> });

/** A value that has no fields. */
type Opaque =
  Term | readonly unknown[] | ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | undefined;

/** What an `{ each }` field enters. */
type Collection<Element = unknown> = readonly Element[] | ReadonlySet<Element>;

/** Anything but a collection is its own only element. */
type ElementOf<Field> = Field extends Collection<infer Element> ? Element : Field;

/** The paths through plain objects that lead to a term. */
type PathIn<Value, Parents extends unknown[] = []> = unknown extends Value
  ? string
  : Parents["length"] extends 4
    ? string
    : Value extends Opaque
      ? never
      : {
          [Name in keyof Value & string]:
            | ([TermIn<Value[Name]>] extends [never] ? never : Name)
            | `${Name}.${PathIn<Value[Name], [...Parents, Name]>}`;
        }[keyof Value & string];

/** The paths that lead to a term through a collection. `Passed` are the types of their parents. */
type ElementPathIn<Value, Passed extends unknown[] = []> = unknown extends Value
  ? string
  : Passed["length"] extends 4
    ? string
    : Value extends Opaque
      ? never
      : {
          [Name in keyof Value & string]:
            | ([TermIn<ElementOf<Value[Name]>>] extends [never]
                ? never
                : IfAnyCollection<Passed[number] | Value[Name], Name>)
            | `${Name}.${ElementPathIn<ElementOf<Value[Name]>, [...Passed, Value[Name]]>}`;
        }[keyof Value & string];

type IfAnyCollection<Fields, Then> = unknown extends Fields
  ? Then
  : Fields extends Collection
    ? Then
    : never;

/** The terms that a field of this type can hold. */
export type TermIn<Field> = unknown extends Field ? Term : Extract<Field, Term>;

/** The type of a field's term. */
export type TermAt<Value, Field> = Field extends { readonly each: infer Path }
  ? ElementTermAt<Value, Path>
  : PlainTermAt<Value, Field>;

type ElementTermAt<Value, Path> = unknown extends Value
  ? Term
  : string extends Path
    ? Term
    : Value extends object
      ? Path extends keyof Value
        ? TermIn<ElementOf<Value[Path]>>
        : Path extends `${infer Name extends keyof Value & string}.${infer Rest}`
          ? ElementTermAt<ElementOf<Value[Name]>, Rest>
          : never
      : never;

type PlainTermAt<Value, Path> = unknown extends Value
  ? Term
  : string extends Path
    ? Term
    : Value extends object
      ? Path extends keyof Value
        ? TermIn<Value[Path]>
        : Path extends `${infer Name extends keyof Value & string}.${infer Rest}`
          ? PlainTermAt<Value[Name], Rest>
          : never
      : never;

/** The terms of an index with these fields, in order. */
export type TermsOf<Value, Fields> = { readonly [At in keyof Fields]: TermAt<Value, Fields[At]> };

/** What the compiler knows of an index. */
export interface IndexShape<Terms = readonly Term[], IsUnique = boolean> {
  readonly terms: Terms;
  readonly isUnique: IsUnique;
}

/** The shapes of indexes whose declarations the compiler does not know. */
export type AnyIndexTerms = Readonly<Record<string, IndexShape>>;

/** Refuses misspelt options, which TypeScript accepts when it infers `Indexes`. */
export type OnlyIndexOptions<Indexes> = NoInfer<{
  readonly [Name in keyof Indexes as [UnknownOptions<Indexes[Name]>] extends [never]
    ? never
    : Name]: { readonly [_ in UnknownOptions<Indexes[Name]>]: never };
}>;

type UnknownOptions<Declaration> = Declaration extends readonly unknown[]
  ? never
  : Exclude<keyof Declaration, "fields" | "unique">;

/** The shape of each declared index, by name. A module without any may get them as an option. */
export type IndexTerms<Value, Indexes> = [keyof Indexes] extends [never]
  ? AnyIndexTerms
  : string extends keyof Indexes
    ? AnyIndexTerms
    : {
        readonly [Name in keyof Indexes]: IndexShape<
          TermsOf<
            Value,
            Indexes[Name] extends { readonly fields: infer Fields } ? Fields : Indexes[Name]
          >,
          Indexes[Name]["unique" & keyof Indexes[Name]]
        >;
      };
