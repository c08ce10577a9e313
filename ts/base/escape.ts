/**
 * Escapes untrusted text for display. Keys, names and messages may contain characters that move a
 * terminal's cursor, break a line or reverse the text direction.
 */

/** Control characters, lone surrogates, line separators and bidirectional controls. */
const UNSAFE_CHARACTERS = /[\p{Cc}\p{Cs}\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/gu;

/** Returns the text as one line, with unsafe characters escaped. */
export function escapeControls(text: string): string {
  return text.replace(UNSAFE_CHARACTERS, escapeCharacter);
}

/** Returns JSON that is safe to print and parses to the same value. */
export function toPrintableJson(document: unknown, indent = 0): string {
  // Remaining newlines are formatting: `JSON.stringify` has escaped those in strings.
  const text = JSON.stringify(document, null, indent);
  return text.replace(UNSAFE_CHARACTERS, (one) => (one === "\n" ? one : escapeCharacter(one)));
}

/** Returns the JSON escape of a UTF-16 code unit. */
export function escapeCharacter(character: string): string {
  if (character === "\n") return "\\n";
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
}
