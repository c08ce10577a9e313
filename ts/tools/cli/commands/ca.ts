/** `raft-kv ca`: exports the certificate authority of the cluster secret. */
import { secretsFromEnvironment } from "../../../replica/addon/secret.ts";
import { type CliCommand, EXIT, UsageError } from "../command.ts";

export const ca: CliCommand = {
  name: "ca",
  parameters: "",
  summary: "print the CA certificate for Prometheus",
  details:
    "Prints the CA certificate derived from RAFT_KV_SECRET, in PEM format. With it, HTTP " +
    "clients can verify the admin server under the name node.raft-kv.internal. It grants no " +
    "access. Needs no cluster.",
  async run({ screen, json }) {
    const secrets = secretsFromEnvironment(process.env);
    if (secrets === undefined) throw new UsageError("set RAFT_KV_SECRET to the cluster's secret");
    const { ca: pem, serverName } = await secrets.certificates();
    if (json) screen.json({ ca: pem, serverName });
    else for (const line of pem.trimEnd().split(/\r?\n/)) screen.line(line);
    return EXIT.good;
  },
};
