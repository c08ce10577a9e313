/** The handle through which the admin tools reach a keyspace. */
import type { NodeLifecycle } from "../lifecycle.ts";
import { Keyspace } from "./keyspace.ts";

/** Its queries are neither counted nor traced, so that monitoring does not measure itself. */
export class AdminKeyspace<K, Command, Query> extends Keyspace<
  K,
  Command,
  unknown,
  Query,
  unknown
> {
  private readonly lifecycle: NodeLifecycle;

  constructor(name: string, lifecycle: NodeLifecycle) {
    super(name, lifecycle);
    this.lifecycle = lifecycle;
  }

  override async query(key: K, arg: Query): Promise<unknown> {
    return this.lifecycle.gateway().keyspaces.get(this.name).queries.uncounted(key, arg);
  }
}
