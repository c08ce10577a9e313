/** A unique check needs the range that a merge is moving, so nothing may delay its opening. */
import { expect, it, vi } from "vitest";
import { defineModel } from "../../../../ts/index.ts";
import { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import { BulkOperations } from "../../../../ts/shard/leader/write/bulk-operations.ts";
import { openNode } from "../support/nodes.ts";
import { sleep } from "../support/waiting.ts";

const User = defineModel({
  initial: (_id: number) => ({ email: "" }),
  commands: {
    setEmail(user, email: string) {
      user.email = email;
    },
    touch() {},
  },
  indexes: { email: { fields: ["email"], unique: true } },
});

it.each(["before", "after"])(
  "a bulk command that begins to wait for a unique check %s a merge's step arrives does not block it",
  async (when) => {
    const { kv, fleet } = await openNode();
    const users = await kv.openKeyspace("users", User, { policy: { maxShards: 2 } });
    await fleet.admin.split("users_0");
    const [first, second] = await users.shards();
    const { step } = NativeShard.prototype;
    using isBehind = vi.spyOn(BulkOperations.prototype, "isBehindOthers", "get");
    let writes: Promise<unknown>[] = [];
    let bulk: Promise<unknown> | undefined;
    using _ = vi.spyOn(NativeShard.prototype, "step").mockImplementation(async function (
      this: NativeShard,
      command,
    ) {
      if (command.type === "open" && bulk === undefined) {
        const insert = (id: number) => users.at(id).setEmail(`${id}@example.com`);
        writes = Array.from({ length: 16 }, (_, id) => insert(id).catch(({ code }) => code));
        await sleep(50);
        bulk = kv.commandOnAllKeysInShard(first!.name, "touch");
        await sleep(50);
        if (when === "after") isBehind.mockReturnValueOnce(false);
      }
      return step.call(this, command);
    });
    await fleet.admin.merge(second!.name);
    await bulk;
    expect(await Promise.all(writes)).toEqual(Array(16).fill(undefined));
  },
);
