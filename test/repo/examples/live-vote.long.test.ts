/** Tests the live-vote example's page in a real browser. */
import { expect, it } from "vitest";
import {
  overflowOf,
  useChromium,
  waitForText,
} from "../../integration/dashboard/support/chromium.ts";
import { end, start } from "./live-vote.ts";

const open = useChromium();

it("the live-vote page shows another window's votes and reports an outage", async () => {
  const { running, url } = await start();
  const [one, other] = [await open(url, 900, 700), await open(url, 390, 700)];
  await waitForText(one.page, "#Soup", /0$/);
  for (const choice of ["Soup", "Pizza", "Soup"]) await one.page.click(`#${choice}`);
  await waitForText(other.page, "#Soup", /2$/);
  await waitForText(other.page, "#state", /3 votes/);
  expect((await overflowOf(other.page))[0]).toBe(0);
  expect([...one.errors, ...other.errors]).toEqual([]);
  await end(running);
  await waitForText(other.page, "#state", /unreachable/);
});
