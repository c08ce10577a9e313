/** Tests the live-vote example's event stream. */
import { expect, it } from "vitest";
import { end, start } from "./live-vote.ts";

it("the live-vote service streams each vote to subscribers", async () => {
  const { running, url } = await start();
  const { body, headers } = await fetch(`${url}/votes`);
  expect(headers.get("content-type")).toBe("text/event-stream");
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  const waitForEvent = async (choice: string, count: number) => {
    const event = `data: ${JSON.stringify({ choice, count })}\n\n`;
    while (!text.includes(event)) text += (await reader?.read())?.value;
  };
  for (const choice of ["Curry", "Pizza", "Salad", "Soup"]) await waitForEvent(choice, 0);
  expect((await fetch(`${url}/votes/Soup`, { method: "POST" })).status).toBe(204);
  await waitForEvent("Soup", 1);
  expect((await fetch(`${url}/votes/Stones`, { method: "POST" })).status).toBe(404);
  await end(running);
});
