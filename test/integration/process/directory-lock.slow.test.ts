/** The data directory lock between processes. */
import { expect, it } from "vitest";
import { scratchDirectory, start } from "./support/programs.ts";

async function outcome(child: ReturnType<typeof start>) {
  return JSON.parse(await child.line((line) => line.startsWith("{")));
}

it("a second process gets DATA_DIR_LOCKED with the holder's pid until the holder is killed", async () => {
  const directory = scratchDirectory();
  const holder = start("opens.mjs", [directory]);
  const { pid } = await outcome(holder);
  expect(pid).toBe(holder.process.pid);

  const second = await outcome(start("opens.mjs", [directory]));
  expect(second).toMatchObject({ open: false, name: "RaftKVError", code: "DATA_DIR_LOCKED" });
  expect(second.action).toBe("fix");
  expect(second.message).toContain(String(pid));

  holder.process.kill("SIGKILL");
  await holder.ended;
  const third = start("opens.mjs", [directory]);
  expect((await outcome(third)).open).toBe(true);
  third.process.stdin?.end();
  const end = await third.ended;
  expect([end.code, end.errors]).toEqual([0, ""]);
});
