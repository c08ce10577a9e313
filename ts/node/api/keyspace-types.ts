/** The types that a keyspace's handle takes from its module's `NamedCalls`, if it has any. */
import type { Key } from "../../base/codec/key.ts";
import type { CallOptions } from "../../config/options/call-options.ts";
import type { CallOf, ResultOf } from "../../config/options/define-value.ts";
import type { ExactTerms, IndexListOptions } from "../../config/options/index-options.ts";
import type { AnyIndexTerms } from "../../config/options/index-types.ts";
import type { ListEntry, ListPage, PrefixOf } from "../../config/options/list-options.ts";
import type { KeyspaceIndex } from "./keyspace-index.ts";

/** A member of one of the properties that carry a handle's types, or `Otherwise`. */
export type Carried<Space, Carrier, Member, Otherwise> = Carrier extends keyof Space
  ? NonNullable<Space[Carrier]>[Member & keyof NonNullable<Space[Carrier]>]
  : Otherwise;

/** The key type that a keyspace's prefixes and ranges follow: a model's own, otherwise any. */
export type SelectedKey<Space> = Carried<Space, "~selectors", "key", Key>;

/** The terms of a keyspace's indexes, by name. */
export type IndexesOf<Space> = Carried<Space, "~selectors", "indexes", AnyIndexTerms>;

/** The handle to a keyspace's index whose entries have these terms. */
export type IndexOf<Space, K, Query, QueryRet, Terms> = ("~functions" extends keyof Space
  ? NamedIndexCalls<K, Carried<Space, "~functions", "query", never>, Terms | PrefixOf<Terms>>
  : unknown) &
  KeyspaceIndex<K, Query, QueryRet, Terms | PrefixOf<Terms>>;

/** The methods of an index whose results follow the named query. */
export interface NamedIndexCalls<K, Queries, Terms> {
  /** See `KeyspaceIndex.get`. */
  get<const Call extends CallOf<Queries>>(
    terms: ExactTerms<Terms>,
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
