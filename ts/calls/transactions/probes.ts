/** Asks all shards of a keyspace whether terms of its unique indexes are free. */
import { HASH_END } from "../../base/limits.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import type { TransactionReply } from "../../shard/protocol/transaction-messages.ts";
import {
  FINDING,
  type Finding,
  type ProbeRequest,
  type TermInsertion,
} from "../../shard/protocol/unique-terms.ts";

/** The terms in one request, which bounds its size and the time that its shard spends on it at once. */
const PROBE_TERMS_MAX = 1_024;

/** A keyspace as this node knows it. Its shards may be outdated. */
export interface ProbedKeyspace {
  readonly number: number;
  readonly shards: readonly HashRange[];
}

/** The dependencies of `probeShards`. */
export interface ProbeContext {
  keyspace(name: string): ProbedKeyspace | undefined;
  sendToOwner(keyspace: number, hash: number, request: ProbeRequest): Promise<TransactionReply>;
}

/**
 * Resolves to one finding per term, as soon as all are taken or all shards have answered. Requests
 * name hash ranges, and the replies must cover them, so a split or merge cannot hide a key.
 */
export function probeShards(
  context: ProbeContext,
  writer: string,
  insertions: readonly TermInsertion[],
): Promise<Finding[]> {
  const findings = new Map<TermInsertion, Finding>(
    insertions.map((insertion) => [insertion, FINDING.free]),
  );
  return new Promise((resolve) => {
    let taken = 0;
    const end = () => resolve([...findings.values()]);
    const record = (own: readonly TermInsertion[], found: readonly Finding[]) => {
      for (const [at, insertion] of own.entries()) {
        const finding = found[at] ?? FINDING.unreachable;
        if (finding <= (findings.get(insertion) as Finding)) continue;
        findings.set(insertion, finding);
        if (finding === FINDING.taken && ++taken === insertions.length) end();
      }
    };
    const probe = async (keyspace: number, range: HashRange, own: readonly TermInsertion[]) => {
      for (let at = 0; at < own.length; at += PROBE_TERMS_MAX) {
        const gains = own.slice(at, at + PROBE_TERMS_MAX);
        for (let { start, end } = range; start < end;) {
          const request = { type: "probe", start, end, writer, gains } as const;
          const reply = await context.sendToOwner(keyspace, start, request);
          if (reply.type !== "probed" || reply.end <= start) return record(own.slice(at), []);
          record(gains, reply.findings);
          start = reply.end;
        }
      }
    };
    const probes = [...new Set(insertions.map(({ keyspace }) => keyspace))].flatMap((name) => {
      const own = insertions.filter(({ keyspace }) => keyspace === name);
      const keyspace = context.keyspace(name);
      if (keyspace === undefined) return [Promise.resolve(record(own, []))];
      // The ranges cover all hashes, whatever the directory shows during a transfer.
      const starts = [0, ...keyspace.shards.map(({ start }) => start)];
      return starts.map((start, at) =>
        probe(keyspace.number, { start, end: starts[at + 1] ?? HASH_END }, own),
      );
    });
    void Promise.all(probes).then(end);
  });
}
