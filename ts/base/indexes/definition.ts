/** Definitions of declared indexes, as applications write them and as the directory stores them. */

import {
  checkNames,
  describeInput,
  invalidOption,
  isPlainObject,
  optionError,
  validateInput,
} from "../validation.ts";
import { describeField, type IndexField } from "./fields.ts";

/** Declared indexes per keyspace. */
export const INDEXES_MAX = 16;
/** Fields per index. */
export const INDEX_FIELDS_MAX = 8;
/** The duplicated terms that adding a unique index reports. */
export const DUPLICATES_MAX = 100;
/** The keys that it names for each. */
export const KEYS_PER_DUPLICATE_MAX = 10;
/** The keys that an index omits and its status names. */
export const INVALID_KEYS_MAX = 10;
/** Characters of a field path. */
const FIELD_LENGTH_MAX = 255;
const INDEX_NAME = /^[A-Za-z_][\w-]{0,63}$/;

/** Declares an index: its fields in sort order, alone or with options. */
export type IndexDeclaration<Field extends IndexField = IndexField> =
  | readonly Field[]
  | {
      readonly fields: readonly Field[];
      /** Whether two keys may not have the same terms. Default: false. */
      readonly unique?: boolean | undefined;
    };

/** Declares indexes by name. */
export type IndexDeclarations<Field extends IndexField = IndexField> = Readonly<
  Record<string, IndexDeclaration<Field>>
>;

/** A validated declaration. Field names are stored and transmitted. */
export interface IndexDefinition {
  readonly name: string;
  readonly fields: readonly IndexField[];
  readonly unique: boolean;
}

/** A new unique index is not enforced while `building`, and may have duplicates while `checking`. */
export type UniqueStage = "building" | "checking";

/** An index of a keyspace. */
export interface StoredIndex extends IndexDefinition {
  /** Identifies it in shards and requests. The keyspace never reuses it. */
  readonly number: number;
  /** Set until a unique index is ready. */
  readonly stage?: UniqueStage;
}

/** A keyspace's indexes at one point in time. */
export interface IndexSet {
  /** Rises with every change. An index's number is the version that added it. */
  readonly version: number;
  /** In ascending order of their numbers. */
  readonly indexes: readonly StoredIndex[];
}

/** The indexes of a keyspace that never had any. */
export const NO_INDEXES: IndexSet = { version: 0, indexes: [] };

/** Validates and copies declarations. @throws `INVALID_OPTION` */
export function checkIndexes(declared: unknown): IndexDefinition[] {
  if (declared === undefined) return [];
  return validateInput("INVALID_OPTION", "The indexes", () => {
    if (!isPlainObject(declared)) {
      const allowed = 'an object of names and fields, such as { owner: ["tenant", "owner"] }';
      throw invalidOption("indexes", declared, allowed);
    }
    const entries = Object.entries(declared);
    if (entries.length > INDEXES_MAX)
      throw optionError(`There are ${entries.length} indexes. Declare at most ${INDEXES_MAX}.`);
    return entries.map(([name, declaration]) => checkIndex(name, declaration));
  });
}

/** Validates and copies one declaration. @throws `INVALID_OPTION` */
export function checkIndex(name: unknown, declaration: unknown): IndexDefinition {
  checkIndexName(name);
  const hasOptions = isPlainObject(declaration);
  if (hasOptions) checkNames("index option", declaration, ["fields", "unique"]);
  const { fields, unique = false } = hasOptions ? declaration : { fields: declaration };
  if (typeof unique !== "boolean")
    throw invalidOption(`The option unique of the index ${name}`, unique, "true or false");
  if (!Array.isArray(fields) || fields.length === 0 || fields.length > INDEX_FIELDS_MAX) {
    const allowed = `an array of 1 to ${INDEX_FIELDS_MAX} field names, such as ["tenant", "owner"]`;
    throw invalidOption(`The field list of the index ${name}`, fields, allowed);
  }
  const checked = Array.from(fields, (field: unknown) => checkField(name, field));
  if (checked.filter((field) => typeof field !== "string").length > 1) {
    throw optionError(
      `The index ${name} has several { each } fields. Declare an index for each, or store the combinations in one array.`,
    );
  }
  const repeated = checked.find((field, at) => checked.indexOf(field) < at);
  if (repeated !== undefined)
    throw optionError(`The index ${name} has the field ${describeInput(repeated)} twice.`);
  return { name, fields: checked, unique };
}

/** @throws `INVALID_OPTION` */
export function checkIndexName(name: unknown): asserts name is string {
  if (typeof name === "string" && INDEX_NAME.test(name)) return;
  const allowed = "1 to 64 letters, digits, _ or -, starting with a letter or _";
  throw invalidOption("The name of an index", name, allowed);
}

/**
 * Refuses array syntax in a field, which would match no value. Not part of `checkIndex`, because a
 * backup of 0.5.0 can have such an index. @throws `INVALID_OPTION`
 */
export function checkNoBrackets({ name, fields }: IndexDefinition): void {
  const field = fields.map(describeField).find((it) => /\[[\d*]*\]/.test(it));
  if (field === undefined) return;
  const allowed =
    'a path without brackets. To index the elements of an array, write { each: "items.sku" }';
  throw invalidOption(`A field of the index ${name}`, field, allowed);
}

function checkField(index: string, field: unknown): IndexField {
  if (!isPlainObject(field)) return checkPath(index, field);
  checkNames("field option", field, ["each"]);
  return { each: checkPath(index, field.each) };
}

function checkPath(index: string, field: unknown): string {
  const isName = (part: string) => part !== "" && part === part.trim();
  const isPath = typeof field === "string" && field.split(".").every(isName);
  if (isPath && field.length <= FIELD_LENGTH_MAX) return field;
  const allowed = `a property name or a path such as "address.city", of at most ${FIELD_LENGTH_MAX} characters and without surrounding spaces, alone or as in { each: "tags" }`;
  throw invalidOption(`A field of the index ${index}`, field, allowed);
}

/** Whether two definitions index the same fields in the same way. */
export function isSameIndex(one: IndexDefinition, other: IndexDefinition): boolean {
  return describeIndex(one) === describeIndex(other);
}

/** Formats a definition's fields and options for a message. */
export function describeIndex({ fields, unique }: IndexDefinition): string {
  return `${JSON.stringify(fields)}${unique ? " (unique)" : ""}`;
}

/** Converts definitions back to the form in which applications declare them. */
export function declarationsOf(indexes: readonly IndexDefinition[]): IndexDeclarations {
  return Object.fromEntries(indexes.map(({ name, fields, unique }) => [name, { fields, unique }]));
}
