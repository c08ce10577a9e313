/** `raft-kv export`: writes a keyspace as JSON Lines. */
import { selectKeyspaces, toBackupError } from "../../../admin/backup-file/common.ts";
import type { SourceKeyspace } from "../../../admin/backup-file/ports.ts";
import { STORE_NAME } from "../../../admin/import-export/destination.ts";
import { exportLines } from "../../../admin/import-export/export.ts";
import { checkLocalPath } from "../../../base/backup-location.ts";
import { type CliCommand, EXIT, UsageError } from "../command.ts";
import { bytes, pluralize } from "../format.ts";
import { openOutput } from "../output.ts";
import { StreamProgress } from "../progress.ts";
import { RemoteCluster } from "../remote.ts";
import { interruptible, stdoutClosed } from "../signals.ts";

export const exportData: CliCommand = {
  name: "export",
  parameters: "[FILE]",
  summary: "write a keyspace as JSON Lines",
  details:
    "Writes one JSON object per key, with its value, expiry time and alarms. Without FILE, or " +
    "with -, the records go to standard output. FILE appears only when it is complete. Every key " +
    "is written once, but different keys may be captured at different times.",
  options: {
    keyspace: { type: "string", help: `NAME: the keyspace to export (${STORE_NAME})` },
    overwrite: { type: "boolean", help: "replace FILE if it exists" },
  },
  async run({ server, screen, errors, json, positionals: [path = "-"], options }) {
    checkLocalPath("FILE", path, "Pipe the output to a program that uploads it, or use backup");
    const file = path === "/dev/stdout" ? "-" : path;
    const name = String(options.keyspace ?? STORE_NAME);
    if (name === "") throw new UsageError("--keyspace is empty: give it a name");
    const { keyspaces } = await new RemoteCluster(server).describe({ withGroups: false });
    const [keyspace] = selectKeyspaces(keyspaces, [name], "the cluster") as [SourceKeyspace];
    const progress = new StreamProgress(errors, json || (file === "-" && screen.isTerminal));
    const total = { keyspace: name, records: 0, bytes: 0 };
    await interruptible(async (signal) => {
      const output = await openOutput(file, options.overwrite === true, signal);
      try {
        for await (const lines of exportLines(
          new RemoteCluster(server, signal),
          keyspace,
          signal,
        )) {
          await output.write(lines.text);
          if (stdoutClosed.aborted) break;
          total.records += lines.count;
          total.bytes += Buffer.byteLength(lines.text);
          progress.update(lines.done, `${pluralize(total.records, "key")} exported`);
        }
        await output.finish();
      } catch (error) {
        await output.discard();
        throw toBackupError(signal, error);
      } finally {
        progress.clear();
      }
    });
    if (stdoutClosed.aborted) return EXIT.good;
    const summary = file === "-" ? errors : screen;
    if (json) summary.json(total);
    else
      summary.line(`exported ${pluralize(total.records, "key")} of ${name}, ${bytes(total.bytes)}`);
    return EXIT.good;
  },
};
