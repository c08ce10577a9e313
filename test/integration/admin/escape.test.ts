/** Escaping of untrusted text for display. */
import { expect, test } from "vitest";
import { escapeControls, toPrintableJson } from "../../../ts/base/escape.ts";
import { ODD_KEYS, UNSAFE_CHARACTERS } from "./support/odd-names.ts";

/** Control characters, bidirectional controls, line separators and lone surrogates. */
const UNSAFE = /[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}\p{Cs}]/u;

test("escapes every unsafe character", () => {
  for (let code = 0; code <= 0xffff; code++) {
    const one = String.fromCharCode(code);
    if ((escapeControls(one) === one) === UNSAFE.test(one)) expect.fail(`U+${code.toString(16)}`);
  }
});

test("printable JSON has no unsafe characters and parses to the same value", () => {
  const document = { keys: ODD_KEYS, byKey: Object.fromEntries(ODD_KEYS.map((key) => [key, key])) };
  for (const indent of [0, 2]) {
    const text = toPrintableJson(document, indent);
    expect(JSON.parse(text)).toEqual(document);
    expect(text.split("\n").filter((line) => UNSAFE_CHARACTERS.test(line))).toEqual([]);
    if (indent === 0) expect(text).not.toContain("\n");
  }
});
