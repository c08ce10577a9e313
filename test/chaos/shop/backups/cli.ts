/** Runs the CLI against a node's admin server, as an operator would. */
import { fileURLToPath } from "node:url";
import { startCommand } from "../../../integration/process/support/programs.ts";
import type { ChaosNode } from "../../support/chaos-node.ts";

const CLI = fileURLToPath(new URL("../../../../dist/cli.mjs", import.meta.url));
const TOKEN = "the-token-of-the-shop-in-tests-only";

/** The nodes' `admin` option. */
export const ADMIN = { port: 0, token: TOKEN };

/** A failed command. */
export class CliFailed extends Error {
  /** Whether an injected fault can explain it. */
  readonly isTransient: boolean;

  constructor(args: readonly string[], errors: string) {
    super(`raft-kv ${args.join(" ")}: ${errors}`);
    this.isTransient = /"action": ?"(retry|reopen)"|"code": ?"NOT_ACTIVE"/.test(errors);
  }
}

/** @param nodeEnv - The node's network and secret, if it has them. @throws `CliFailed` */
export async function runCli(address: string, args: string[], nodeEnv?: ChaosNode["nodeEnv"]) {
  const [command, ...rest] = [
    ...(nodeEnv?.wrapper ?? []),
    process.execPath,
    CLI,
    ...args,
    "--json",
  ];
  const { RAFT_KV_SECRET = "" } = nodeEnv?.environment ?? {};
  const environment = { RAFT_KV_SECRET, RAFT_KV_CONNECT: address, RAFT_KV_ADMIN_TOKEN: TOKEN };
  const { code, errors } = await startCommand(command as string, rest, environment).ended;
  if (code !== 0) throw new CliFailed(args, errors);
}
