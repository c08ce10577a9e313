/** Every example runs unmodified, prints the expected output and exits. */
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, it } from "vitest";
import { startCommand } from "../../integration/process/support/programs.ts";

const EXAMPLES = fileURLToPath(new URL("../../../examples", import.meta.url));

/** The warning about a slow peer, which can appear on a busy machine. */
const LATE = /^.* \[WARN\] transport: no connection to a node .* has not answered yet"\n/gm;
/** The warning about a killed node, which appears if the others run long enough. */
const KILLED = /^.* \[WARN\] node-\w+ is unreachable\n/gm;

async function outputOf(example: string, expected: RegExp | "" = ""): Promise<string> {
  const running = startCommand(process.execPath, [join(EXAMPLES, example, "main.mjs")]);
  const { code, output, errors } = await running.ended;
  expect(errors.replace(LATE, "").replace(expected, "")).toBe("");
  expect(code).toBe(0);
  return output;
}

it("the rate-limiter example allows three of five requests without affecting another client", async () => {
  const output = await outputOf("rate-limiter");
  expect(output.match(/of 10\.0\.0\.7 passes/g)).toHaveLength(3);
  expect(output.match(/of 10\.0\.0\.7 waits \d+ s/g)).toHaveLength(2);
  expect(output).toContain("of 10.0.0.8 passes, 2 left");
});

it("the shop example keeps addresses unique, conserves money and stock, and pages", async () => {
  expect((await outputOf("shop")).split("\n")).toEqual([
    "ada signs up: welcome",
    "bob signs up with her address: address taken",
    "bob signs up with his own: welcome",
    "ada sends bob 30: true",
    "bob sends ada 500: false",
    "eight orders for five lamps: 5 placed, 3 sold out",
    "bob orders a desk: insufficient funds",
    "the live counter: 5 of lamp sold",
    "receipts sent: 5",
    "a page of ada's orders: 5, 4",
    "a page of ada's orders: 3, 2",
    "a page of ada's orders: 1",
    "balances: ada 20, bob 130",
    "receipts deleted: 5",
    "",
  ]);
});

it("the devices example keeps tenants apart and serial numbers unique", async () => {
  expect((await outputOf("devices")).split("\n")).toEqual([
    "globex registers acme's serial number: SERIAL_TAKEN",
    "globex registers its own: OK",
    "an unknown device reports: UNKNOWN_DEVICE",
    "a page of ada's devices at acme: d1, d2",
    "a page of ada's devices at acme: d3",
    "low at acme: d3 5%, d1 15%",
    "SN-G1 belongs to: globex",
    "updated at acme: 3",
    "firmware of two at acme and one at globex: 2, 2, 1",
    "retired at acme: 3",
    "globex registers the freed serial number: OK",
    `in globex's feed: {"key":["globex","d1"],"after":{}}`,
    `in globex's feed: {"key":["globex","d1"],"before":{},"after":{"owner":"ada"}}`,
    "",
  ]);
});

it("the leaderboard example ranks and announces the top scorer", async () => {
  const output = await outputOf("leaderboard");
  expect(output).toContain("rank 1");
  expect(output).toMatch(/top three: \[ \[ 'ada', 1000 \]/);
  expect(output).toMatch(/\d+ times somebody took the lead, last ada/);
});

it("the migration example neither loses sessions nor restores deleted ones", async () => {
  const output = await outputOf("migration");
  expect(output).toContain("{ user: 'user-7', seen: 2 } 999 sessions");
  expect(output).toContain("deleted ones stay deleted: undefined undefined");
});

it("the http-service example keeps counting after a process is killed", async () => {
  expect(await outputOf("http-service", KILLED)).toBe(
    [
      "three processes are serving",
      "30 requests later: 30",
      "any one of them is safe to stop",
      "one process was killed",
      "30 requests later: 60",
      "the others shut down cleanly",
      "",
    ].join("\n"),
  );
});
