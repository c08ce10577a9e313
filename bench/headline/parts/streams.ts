/** Appends an entry to the stream that the key names. Redis has `XADD`. */
import { openStreams } from "raft-kv/parts";
import { type Part, type PartUser, verify } from "./part.ts";

function userOf(append: (stream: string, text: string) => Promise<unknown>): PartUser {
  const operate = async (stream: string, text: string) => {
    const position = await append(stream, text);
    verify(typeof position === "string", stream, position);
  };
  return { fill: operate, operate };
}

export const streams: Part = {
  async onRaftKv(kv, name) {
    const all = await openStreams<string>(name, { kv });
    return userOf((stream, text) => all.append(stream, text));
  },
  onRedis: async ({ write }, name) =>
    userOf((stream, text) => write(["xadd", `${name}:${stream}`, "*", "entry", text])),
};
