/** Batching of commands that are issued from separate callbacks. */
import { describe, expect, it, vi } from "vitest";
import { Refusal } from "../../../ts/replica/machine/machine.ts";
import { inCallbacks } from "./callbacks.ts";
import { client, GROUP, KEYSPACE, requests, sent, settled, tick, withClients } from "./harness.ts";

withClients();

describe("commands from separate callbacks", () => {
  /** Issues a command and returns the number submitted so far. */
  const command = (at: number) => {
    settled(client.command(KEYSPACE, "a", at));
    return sent.length;
  };

  it("are batched at the end of the turn, except for the first", async () => {
    expect(await inCallbacks(4, command)).toEqual([0, 1, 1, 1]);
    await tick();
    expect(requests()).toEqual([1, 2, 3, 4]);
  });

  it("are each timed", async () => {
    const timed = vi.spyOn(client.metrics, "timed");
    await inCallbacks(4, command);
    expect(timed).toHaveBeenCalledTimes(4);
  });

  it("keep their order when an earlier one is redirected", async () => {
    const moved = (request: number) => client.settled(request, new Refusal("MOVED", "", GROUP + 5));
    await inCallbacks(4, (at) => (at === 2 ? moved(1) : command(at)));
    await tick();
    expect(requests()).toEqual([1, 2, 1]);
    moved(2);
    for (const request of [1, 2]) {
      client.settled(request, "done");
      await tick();
    }
    expect(requests()).toEqual([1, 2, 1, 2, 3]);
  });
});
