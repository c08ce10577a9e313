/** The admin layer's access to declared indexes. */
import type { Key } from "../../base/codec/key.ts";
import type { IndexDefinition } from "../../base/indexes/definition.ts";

/** As `KeyspaceIndex.status` returns it. */
export interface IndexState extends IndexDefinition {
  readonly progress: number;
  readonly isReady: boolean;
  readonly invalid: number;
  readonly invalidKeys: readonly Key[];
}

/** The calls of `KeyspaceIndex`, which validate their options, and need no module. */
export interface IndexPorts {
  all(keyspace: string): Promise<readonly IndexState[]>;
  status(keyspace: string, index: string): Promise<IndexState>;
  list(
    keyspace: string,
    index: string,
    options: object,
  ): Promise<{
    readonly entries: readonly { readonly key: unknown; readonly value: unknown }[];
    readonly cursor: string | null;
  }>;
  count(keyspace: string, index: string, options: object): Promise<number>;
  /** Resolves after the build. @throws `UNIQUE_VIOLATION` with `duplicates` */
  add(keyspace: string, index: IndexDefinition): Promise<void>;
  drop(keyspace: string, index: string): Promise<void>;
}
