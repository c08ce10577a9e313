/** A shard for the tests of `Queries`, whose network has command logs and no engines. */
import { type Key, keyIdentity } from "../../../ts/base/codec/key.ts";
import { decodeValue, encodeValue, isPrimitive } from "../../../ts/base/codec/value.ts";
import { EncodedResult, Refusal, type Result } from "../../../ts/replica/machine/machine.ts";
import { LegacyShard, type LegacyShardOptions } from "../../../ts/shard/legacy/shard.ts";
import { QUERY_CONTEXT, runQuery } from "../../../ts/shard/module/query.ts";
import { type KeyIndex, link, type Shard, ShardEntry } from "../../../ts/shard/protocol/entry.ts";
import type { LookupKey } from "../../../ts/shard/protocol/hosted-shard.ts";
import { movedTo, outsideRefusal } from "../../../ts/shard/protocol/ownership.ts";
import type { ShardRead } from "../../../ts/shard/protocol/requests.ts";

/** Gets its keys and transfers from a legacy shard, and answers queries as a native one does. */
export class QueriedShard extends LegacyShard implements Shard {
  readonly keyspace: string;
  readonly group: number;
  readonly gate = null;
  private readonly options: LegacyShardOptions;
  private readonly index: KeyIndex;

  constructor(options: LegacyShardOptions, index: KeyIndex) {
    super(options);
    this.keyspace = options.keyspace;
    this.group = options.group;
    this.options = options;
    this.index = index;
  }

  owns(hash: number): boolean {
    return hash >= this.state.start && hash < this.state.end;
  }

  movedTo(hash: number): number | null {
    return movedTo(this.state, hash);
  }

  has({ hash, fingerprint, identity, version }: ShardEntry): boolean {
    const stored = this.state.table.find(hash, fingerprint, identity);
    return this.owns(hash) && stored?.version === version;
  }

  /** Caches the key, so that the next query takes the fast path. */
  lookUp({ key, identity, hash, fingerprint }: Omit<LookupKey, "encoded">): ShardEntry | undefined {
    const stored = this.state.table.find(hash, fingerprint | 0, identity);
    if (stored === undefined) return undefined;
    const entry = new ShardEntry(this, key, identity, hash, fingerprint | 0, 0);
    const { value, size, version } = stored;
    link(this.index, Object.assign(entry, { value, size, version }));
    return entry;
  }

  answer(entry: ShardEntry, argument: unknown): unknown {
    const { keyspace, module } = this.options;
    return runQuery(keyspace, module, { load: 0 }, entry, argument, null, QUERY_CONTEXT);
  }

  answerMissing(): undefined {}

  override query(request: Uint8Array): Result {
    const read = decodeValue(request) as ShardRead;
    if (read.type !== "answer") return super.query(request);
    if (!this.owns(read.hash)) return outsideRefusal(this.state, read.hash);
    const key = read.key as Key;
    const entry = this.lookUp({ ...read, key, identity: keyIdentity(key) });
    const answer = entry && this.answer(entry, read.argument);
    const isPlain = answer instanceof Refusal || isPrimitive(answer);
    return isPlain ? (answer as Result) : new EncodedResult(encodeValue(answer));
  }
}
