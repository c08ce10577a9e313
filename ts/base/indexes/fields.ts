/** The fields of an index. The dashboard's page uses this file too, so it imports nothing. */

/**
 * A field of an index: the name of a property of the value, or a path such as `"address.city"`.
 * With `{ each: "tags" }` or `{ each: "items.sku" }`, a key has an entry for each distinct element
 * of the arrays and Sets on the path. An index can have one such field.
 */
export type IndexField = string | { readonly each: string };

const EACH = "each:";

interface WithFields {
  readonly fields: readonly IndexField[];
}

/** The names of the properties that lead to a field. */
export function pathOf(field: IndexField): string[] {
  return (typeof field === "string" ? field : field.each).split(".");
}

/** The position of an index's `{ each }` field, or -1. */
export function positionOfEach({ fields }: WithFields): number {
  return fields.findIndex((field) => typeof field !== "string");
}

/** Whether an index has an entry per element, so that a key can have several. */
export function hasEach(index: WithFields): boolean {
  return positionOfEach(index) >= 0;
}

/** Formats a field as the CLI takes it. */
export function describeField(field: IndexField): string {
  return typeof field === "string" ? field : EACH + field.each;
}

/** The inverse of `describeField`. */
export function parseField(word: string): IndexField {
  return word.startsWith(EACH) ? { each: word.slice(EACH.length) } : word;
}

/** Formats fields for a message or a table. */
export function describeFields(fields: readonly IndexField[]): string {
  return fields.map(describeField).join(", ");
}
