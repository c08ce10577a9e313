/** `raft-kv sysdump` */
import { writeFileSync } from "node:fs";
import type { Json } from "../../../admin/types.ts";
import { PRIVATE_FILE } from "../../../backup/storage/permissions.ts";
import { checkLocalPath } from "../../../base/backup-location.ts";
import { toPrintableJson } from "../../../base/escape.ts";
import { type CliCommand, EXIT } from "../command.ts";
import { CallFailed } from "../connection.ts";
import { bytes } from "../format.ts";

export const sysdump: CliCommand = {
  name: "sysdump",
  parameters: "[FILE]",
  summary: "collect diagnostics as JSON",
  details:
    "State, settings, statistics and recent log messages of all reachable nodes. Includes " +
    "node and keyspace names, but no keys, values, tokens or private keys.",
  async run({ server, screen, json, positionals: [file] }) {
    checkLocalPath("FILE", file ?? "", "Without FILE, the dump goes to standard output");
    const dump = await server.call<Json>("sysdump");
    if (file === undefined) {
      screen.json(dump);
      return EXIT.good;
    }
    const text = `${toPrintableJson(dump, 2)}\n`;
    try {
      writeFileSync(file, text, { mode: PRIVATE_FILE });
    } catch (error) {
      const message = `${file} cannot be written: ${(error as Error).message}`;
      throw new CallFailed("INVALID_ARGUMENT", message, "fix");
    }
    const length = Buffer.byteLength(text);
    if (json) screen.json({ file, bytes: length });
    else screen.line(`${file}: ${bytes(length)}`);
    return EXIT.good;
  },
};
