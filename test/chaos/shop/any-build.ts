/** `defineModel` for a process that may run 0.5.0, which has no schemas. */
import { defineModel as defineInThisBuild } from "raft-kv";
import { z } from "zod";

type Functions = Record<string, { readonly run?: unknown }>;

function hasSchemas(): boolean {
  try {
    defineInThisBuild({ schema: z.object({}), initial: () => ({}), commands: {} });
    return true;
  } catch {
    return false;
  }
}

function withoutSchemas(model: { schema?: unknown; commands: Functions; queries?: Functions }) {
  const { schema: _, commands, queries = {}, ...rest } = model;
  const plain = (functions: Functions) =>
    Object.fromEntries(Object.entries(functions).map(([name, it]) => [name, it.run ?? it]));
  return { ...rest, commands: plain(commands), queries: plain(queries) };
}

function defineIn050(model: unknown): never {
  return defineInThisBuild(withoutSchemas(model as never) as never) as never;
}

export const defineModel: typeof defineInThisBuild = hasSchemas() ? defineInThisBuild : defineIn050;
