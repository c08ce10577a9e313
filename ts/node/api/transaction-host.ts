/** Connects transactions to a node or client. */

import type { Key } from "../../base/codec/key.ts";
import type { Coordinator } from "../../calls/transactions/coordinator.ts";
import {
  TRANSACTION_IDS_KEYSPACE,
  type TransactionRecord,
  transactionIdsModule,
} from "../../calls/transactions/ids.ts";
import { IDS_RANK, type PlannedKeyspace } from "../../calls/transactions/plan.ts";
import type { ReplicaSteps } from "../../calls/transactions/replica-steps.ts";
import { readOpening } from "../../config/options/keyspace-options.ts";
import { recordKey } from "../../shard/protocol/transaction-record.ts";
import { builtInIdOf } from "../keyspaces/built-in-modules.ts";
import { hostedLabels } from "../keyspaces/open-handler.ts";
import type { NodeOrClient } from "./keyspace-resolver.ts";
import { openKeyspace } from "./open-keyspace.ts";
import type { TransactionHost } from "./transactions.ts";

/** Follows the node's lifecycle, and opens the keyspace of idempotency keys on demand. */
export class NodeTransactionHost implements TransactionHost {
  readonly endpoint: NodeOrClient;
  readonly keyspace: TransactionHost["keyspace"];
  /** Valid for one activation of the node. */
  private ids: { readonly core: object; readonly opened: Promise<void> } | undefined;

  constructor(endpoint: NodeOrClient, keyspace: TransactionHost["keyspace"]) {
    this.endpoint = endpoint;
    this.keyspace = keyspace;
  }

  coordinator(): Coordinator {
    return this.endpoint.gateway().core.coordinator;
  }

  replicaSteps(): ReplicaSteps {
    return this.endpoint.gateway().core.replicaSteps;
  }

  enable(): Promise<void> | undefined {
    const { features } = this.endpoint.gateway().core;
    return features.hasTransactions() ? undefined : features.enableTransactions();
  }

  async openIds(): Promise<PlannedKeyspace> {
    const { core } = this.endpoint.gateway();
    if (this.ids?.core === core) {
      await this.ids.opened;
      // An operator may have removed the keyspace.
      if (!this.endpoint.isRegistered(TRANSACTION_IDS_KEYSPACE)) this.ids = undefined;
    }
    if (this.ids?.core !== core) this.ids = { core, opened: this.open() };
    await this.ids.opened;
    const planned = this.keyspace(TRANSACTION_IDS_KEYSPACE).planCall(this.endpoint, false, null);
    return { ...planned, rank: IDS_RANK };
  }

  keyOfId(id: string): Key {
    return recordKey(this.endpoint.gateway().core.role, id);
  }

  findId(id: string, signal: AbortSignal | undefined): Promise<TransactionRecord | undefined> {
    const record = this.keyspace(TRANSACTION_IDS_KEYSPACE).query(this.keyOfId(id), null, {
      signal,
    });
    return record as Promise<TransactionRecord | undefined>;
  }

  /** Every member must host the module, or a coordinator's death could block its own recovery. */
  private async open(): Promise<void> {
    const { endpoint } = this;
    const isHosted = () => {
      const entry = endpoint.gateway().keyspaces.directory?.keyspaces.get(TRANSACTION_IDS_KEYSPACE);
      return entry?.settings.isHosted === true && entry.shards.length > 0;
    };
    try {
      if (isHosted() && !endpoint.isClient) return;
      const builtIn = builtInIdOf(transactionIdsModule);
      const name = TRANSACTION_IDS_KEYSPACE;
      await openKeyspace(endpoint, "open", name, transactionIdsModule, readOpening(), builtIn);
      if (endpoint.isClient || builtIn === undefined || isHosted()) return;
      // 0.2.0 labelled the keyspace after registering it, and may have crashed in between.
      await (await endpoint.service()).label(name, hostedLabels(builtIn));
    } catch (error) {
      this.ids = undefined;
      throw error;
    }
  }
}
