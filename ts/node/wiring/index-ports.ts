/** Connects the admin layer to a node's declared indexes. */
import type { IndexPorts } from "../../admin/ports.ts";
import {
  checkCountOptions,
  checkListOptions,
  cursorOf,
  type SelectionPlan,
} from "../../config/options/list-options.ts";
import type { KeyspaceAccess } from "../keyspaces/keyspace-access.ts";

/** The part of the keyspace service that indexes need. */
export type IndexService = Pick<KeyspaceAccess, "indexes" | "list" | "select"> & {
  dropIndex(keyspace: string, index: string): Promise<void>;
};

/** Implements `IndexPorts`. */
export function indexPorts(service: () => Promise<IndexService>): IndexPorts {
  return {
    all: async (keyspace) => (await service()).indexes.list(keyspace),
    status: async (keyspace, index) => (await service()).indexes.status(keyspace, index, true),
    add: async (keyspace, index) => (await service()).indexes.declare(keyspace, [index], true),
    async list(keyspace, index, options) {
      const plan = asOperator(checkListOptions(keyspace, options, "page", index));
      const { entries, resume } = await (await service()).list(keyspace, plan);
      return { entries, cursor: resume === null ? null : cursorOf(plan, resume) };
    },
    async count(keyspace, index, options) {
      return (await service()).select(
        "count",
        keyspace,
        asOperator(checkCountOptions(options, index)),
      );
    },
    drop: async (keyspace, index) => (await service()).dropIndex(keyspace, index),
  };
}

function asOperator<Plan extends SelectionPlan>(plan: Plan): Plan {
  return { ...plan, index: plan.index && { ...plan.index, isOperator: true } };
}
