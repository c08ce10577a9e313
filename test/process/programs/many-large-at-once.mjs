// Has commands on many large values under way at once, two on each: first they make them, then they read them from the disk.
import { createNode } from "raft-kv";

const [dataDir] = process.argv.slice(2);
const KEYS = 200;
const texts = {
  command(text, _size, _key, letter) {
    const letters = (text?.trim() ?? "") + letter;
    return [letters, 1, Buffer.alloc(400_000, " ").fill(letters, 0, letters.length).toString(), 1];
  },
  query: (text) => [text, 1],
};

const node = createNode({ dataDir, memory: "32 MiB", durability: "buffered" });
await node.fleet.activate("zone");
await node.kv.init();
const keyspace = await node.kv.openKeyspace("texts", texts, null, { maxShards: 1 });
// Commands with options go another way than those without.
for (const [letters, options] of [["ab", { timeout: 60_000 }], ["cd"]]) {
  const calls = [...letters].flatMap((letter) =>
    Array.from({ length: KEYS }, (_, key) => keyspace.command(key, letter, options)),
  );
  console.log([...new Set(await Promise.all(calls))].join(" "));
}
await node.close();
