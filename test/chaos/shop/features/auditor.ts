/** An auditor connects with a role that only reads the letters. No fault may let it do more. */
import { openStore, type RaftKVFunctions } from "raft-kv";
import { anyOf, type Caller, type Feature, hasCode } from "../feature.ts";
import { CUSTOMERS, type Letter } from "../models.ts";

/** The variables that give the members the role. */
export const ROLE_VARIABLES = {
  RAFT_KV_SECRET: "the-secret-of-the-shop-in-tests-only",
  RAFT_KV_ROLE_AUDITOR_SECRET: "the-secret-of-the-auditor-in-tests-only",
  RAFT_KV_ROLE_AUDITOR_READ: "letters",
};

/** It has no order, so the books show it if it is ever stored. */
const FORGED: Letter = { order: "forged", isSent: false };

async function audit({ auditor }: Caller): Promise<void> {
  const kv = (await auditor?.()) as RaftKVFunctions;
  const letters = await openStore<Letter>({ kv, name: "letters" });
  await letters.get("forged");
  for (const attempt of [
    () => letters.set("forged", FORGED),
    () => letters.atomic().set("forged", FORGED).commit(),
    () => kv.query("accounts", anyOf(CUSTOMERS), ["depositCount"]),
  ]) {
    try {
      await attempt();
    } catch (error) {
      if (hasCode(error, "ACCESS_DENIED")) continue;
      throw error;
    }
    throw new Error(`the auditor was allowed ${attempt}`);
  }
}

export const auditor: Feature = {
  needsRoles: true,
  actions: { "exceed the auditor's role": { pauseMs: 2_000, run: audit } },
};
