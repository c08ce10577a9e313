/** Under test runners that use VM contexts, the addon's values come from another realm. */
import { runInNewContext } from "node:vm";
import { expect, it } from "vitest";
import { andThen, readNativePage } from "../../../../ts/replica/addon/pages.ts";

function lengthOf(code: string) {
  const page = readNativePage(() => runInNewContext(code));
  return andThen(page, (read) => read?.length);
}

it("distinguishes a page from a promise across realms", async () => {
  expect(lengthOf("new Uint8Array(3)")).toBe(3);
  expect(lengthOf("null")).toBeUndefined();
  expect(await lengthOf("Promise.resolve(new Uint8Array(3))")).toBe(3);
});
