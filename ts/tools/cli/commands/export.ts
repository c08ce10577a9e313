/** `raft-kv export`: writes a keyspace as JSON Lines. */

import { STORE_NAME } from "../../../admin/import-export/destination.ts";
import { type ExportSink, exportKeyspace } from "../../../admin/import-export/export.ts";
import { parsePrefix } from "../../../admin/operations/browse.ts";
import { selectKeyspaces, toBackupError } from "../../../backup/common.ts";
import type { SourceKeyspace } from "../../../backup/ports.ts";
import { checkLocalPath } from "../../../base/backup-location.ts";
import type { KeyPrefix } from "../../../base/codec/key-prefix.ts";
import { messageOf, RaftKVError } from "../../../base/errors.ts";
import { type CliCommand, EXIT, UsageError } from "../command.ts";
import { bytes, pluralize } from "../format.ts";
import { openOutput } from "../output.ts";
import { StreamProgress } from "../progress.ts";
import { RemoteCluster } from "../remote.ts";
import { interruptible, stdoutClosed } from "../signals.ts";

const INCOMPLETE =
  "the output is incomplete, because a member lost its part of the snapshot. Run the export again. One to a file starts over by itself";

export const exportData: CliCommand = {
  name: "export",
  parameters: "[FILE]",
  summary: "write a keyspace as JSON Lines",
  details:
    "Writes one JSON object per key, with its value, expiry time and alarms. Without FILE, or " +
    "with -, the records go to standard output. FILE appears only when it is complete. All keys " +
    "are from one moment, so every transaction is included in full or not at all.\n\n" +
    "A prefix is plain text for string keys, or JSON such as '[\"acme\"]' for array keys.",
  options: {
    keyspace: { type: "string", help: `NAME: the keyspace to export (${STORE_NAME})` },
    prefix: { type: "string", help: "PREFIX: export only keys with this prefix" },
    overwrite: { type: "boolean", help: "replace FILE if it exists" },
  },
  async run({ server, screen, errors, json, positionals: [path = "-"], options }) {
    checkLocalPath("FILE", path, "Pipe the output to a program that uploads it, or use backup");
    const file = path === "/dev/stdout" ? "-" : path;
    const name = String(options.keyspace ?? STORE_NAME);
    if (name === "") throw new UsageError("--keyspace is empty: give it a name");
    const prefix = prefixOf(options.prefix);
    const { keyspaces } = await new RemoteCluster(server).describe({ withGroups: false });
    const [keyspace] = selectKeyspaces(keyspaces, [name], "the cluster") as [SourceKeyspace];
    const progress = new StreamProgress(errors, json || (file === "-" && screen.isTerminal));
    const total = { keyspace: name, records: 0, bytes: 0 };
    const warning = await interruptible(async (signal) => {
      const open = () => openOutput(file, options.overwrite === true, signal);
      let output = await open();
      const sink: ExportSink = {
        async write({ text, count, done }) {
          if (count > 0) await output.write(text);
          total.records += count;
          total.bytes += Buffer.byteLength(text);
          progress.update(done, `${pluralize(total.records, "key")} exported`);
          return !stdoutClosed.aborted;
        },
        async restart() {
          if (output.isStream) throw new RaftKVError("BACKUP_FAILED", INCOMPLETE);
          await output.discard();
          output = await open();
          total.records = total.bytes = 0;
        },
      };
      try {
        const source = new RemoteCluster(server, signal);
        const unmatched = await exportKeyspace(source, keyspace, sink, { prefix, signal });
        await output.finish();
        return unmatched;
      } catch (error) {
        await output.discard();
        throw toBackupError(signal, error);
      } finally {
        progress.clear();
      }
    });
    if (stdoutClosed.aborted) return EXIT.good;
    const summary = file === "-" ? errors : screen;
    if (warning !== undefined && !json) errors.line(errors.paint(warning, "yellow"));
    if (json) summary.json({ ...total, ...(warning !== undefined && { warning }) });
    else
      summary.line(`exported ${pluralize(total.records, "key")} of ${name}, ${bytes(total.bytes)}`);
    return EXIT.good;
  },
};

/** An empty prefix is refused: an unset variable would otherwise export every tenant's keys. */
function prefixOf(text: unknown): KeyPrefix | undefined {
  if (text === "") throw new UsageError("--prefix is empty: omit it to export every key");
  try {
    return typeof text === "string" ? parsePrefix(text) : undefined;
  } catch (error) {
    throw new UsageError(messageOf(error));
  }
}
