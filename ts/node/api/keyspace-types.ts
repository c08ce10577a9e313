/** The types that a keyspace's handle takes from its module's `NamedCalls`, if it has any. */
import type { Key } from "../../base/codec/key.ts";
import type { CallOptions } from "../../config/options/call-options.ts";
import type { ExactTerms, IndexListOptions } from "../../config/options/index-options.ts";
import type { AnyIndexTerms, IndexShape, IndexTerms } from "../../config/options/index-types.ts";
import type { ListEntry, ListPage, PrefixOf } from "../../config/options/list-options.ts";
import type { CallOf, ResultOf } from "../models/define-value.ts";
import type { KeyspaceIndex } from "./keyspace-index.ts";

/** A member of one of the properties that carry a handle's types, or `Otherwise`. */
export type Carried<Space, Carrier, Member, Otherwise> = Carrier extends keyof Space
  ? NonNullable<Space[Carrier]>[Member & keyof NonNullable<Space[Carrier]>]
  : Otherwise;

/** The key type that a keyspace's prefixes and ranges follow: a model's own, otherwise any. */
export type SelectedKey<Space> = Carried<Space, "~selectors", "key", Key>;

/** The terms of a keyspace's indexes, by name. */
export type IndexesOf<Space> = Carried<Space, "~selectors", "indexes", AnyIndexTerms>;

/** Adds the indexes that options declare to a module's own. Other handles accept any name already. */
export type WithIndexes<Calls, Value, Indexes> = [keyof Indexes] extends [never]
  ? Calls
  : "~selectors" extends keyof Calls
    ? Calls & { readonly "~selectors"?: { readonly indexes: IndexTerms<Value, Indexes> } }
    : Calls;

/** The terms that select entries of an index with this `IndexShape`. */
export type SelectedTerms<Shape> =
  Shape extends IndexShape<infer Terms, unknown> ? Terms | PrefixOf<Terms> : never;

/** The argument of `get`, which only a unique index has. */
export type UniqueTerms<Shape> =
  Shape extends IndexShape<infer Terms, infer IsUnique>
    ? true extends IsUnique
      ? ExactTerms<Terms>
      : never
    : never;

/** The handle to a keyspace's index with this `IndexShape`. */
export type IndexOf<Space, K, Query, QueryRet, Shape> = ("~functions" extends keyof Space
  ? NamedIndexCalls<
      K,
      Carried<Space, "~functions", "query", never>,
      SelectedTerms<Shape>,
      UniqueTerms<Shape>
    >
  : unknown) &
  KeyspaceIndex<K, Query, QueryRet, SelectedTerms<Shape>, UniqueTerms<Shape>>;

/** The methods of an index whose results follow the named query. */
export interface NamedIndexCalls<K, Queries, Terms, Exact> {
  /** See `KeyspaceIndex.get`. */
  get<const Call extends CallOf<Queries>>(
    terms: Exact,
    options: CallOptions & { readonly query: Call },
  ): Promise<ListEntry<K, ResultOf<Queries, Call>> | undefined>;
  /** See `KeyspaceIndex.list`. */
  list<const Call extends CallOf<Queries>>(
    options: IndexListOptions<Terms> & { readonly query: Call },
  ): Promise<ListPage<K, ResultOf<Queries, Call>>>;
  /** See `KeyspaceIndex.entries`. */
  entries<const Call extends CallOf<Queries>>(
    options: IndexListOptions<Terms> & { readonly query: Call },
  ): AsyncGenerator<ListEntry<K, ResultOf<Queries, Call>>, void, undefined>;
}
