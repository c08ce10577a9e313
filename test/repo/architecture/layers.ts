/** The import rules of ts/. ARCHITECTURE.md describes each layer. */

/**
 * The folders and entry points directly below ts/, from the bottom up. Each imports only from those
 * before it.
 */
export const LAYERS: readonly string[] = [
  "base",
  "replica",
  "shard",
  "calls",
  "config",
  "cluster",
  "admin",
  "node",
  "parts",
  "index",
  "adapters",
  "tools",
];

/**
 * The finer rules, from the bottom up. A file belongs to the longest path that contains it. A
 * component may import those listed for it, and whatever those may import.
 */
export const COMPONENTS: Readonly<Record<string, readonly string[]>> = {
  "base/errors": [],
  "base/limits": [],
  "base/version": [],
  "base/suggestions": [],
  "base/environment": [],
  "base/escape": [],
  "base/cgroups": [],
  "base/extra-arguments": [],
  "base/copy-options": [],
  "base/metrics": [],
  "base/flow": ["base/errors", "base/limits"],
  "base/codec": ["base/errors", "base/limits"],
  "base/validation": [
    "base/codec",
    "base/suggestions",
    "base/extra-arguments",
    "base/copy-options",
  ],
  "base/durability": ["base/validation"],
  "base/group-overrides": ["base/durability"],
  "base/policy": ["base/codec", "base/suggestions"],
  "replica/addon": ["base/codec", "base/environment", "base/flow", "base/version"],
  "replica/machine": ["base/codec", "base/flow"],
  "replica/host": ["replica/addon", "replica/machine"],
  "shard/module": ["replica/machine"],
  "shard/protocol": ["shard/module"],
  "shard/format": ["replica/addon", "shard/protocol"],
  "shard/legacy": ["shard/format"],
  "shard/leader": ["shard/format"],
  calls: ["base/metrics", "replica/host", "shard/leader"],
  "calls/rpc": ["calls"],
  "calls/transactions": ["calls/rpc"],
  "calls/watch": ["calls"],
  "calls/schedules": ["shard/module", "base/validation"],
  "config/options": [
    "calls/watch",
    "calls/transactions",
    "base/group-overrides",
    "base/policy",
    "base/cgroups",
  ],
  "config/logging": ["config/options", "base/escape"],
  "cluster/directory": ["replica/machine", "base/policy", "base/group-overrides"],
  "cluster/placement": ["replica/machine", "base/group-overrides"],
  "cluster/resharding": ["cluster/directory", "cluster/placement", "shard/protocol"],
  cluster: ["config/logging", "cluster/placement", "cluster/directory"],
  "admin/backup-file": ["base/version", "shard/protocol", "cluster/directory"],
  "cluster/planner": ["cluster/resharding", "calls/rpc", "base/cgroups"],
  admin: ["cluster", "cluster/planner", "admin/backup-file", "calls/schedules"],
  "admin/dashboard": ["admin"],
  "admin/import-export": ["admin"],
  node: ["cluster", "admin/dashboard", "shard/legacy"],
  "node/api": ["node"],
  "node/core-api": ["node/api"],
  parts: ["node/core-api"],
  index: ["parts"],
  adapters: ["index"],
  "tools/testing": ["index"],
  "tools/cli": ["admin/dashboard", "admin/import-export"],
  "tools/demo": ["index"],
};

/** The siblings that a component's subfolder may import. An unlisted one may import none. */
export const SIBLINGS: Readonly<Record<string, readonly string[]>> = {
  "admin/http": ["queues"],
  "cluster/health": ["reconfiguration"],
  "cluster/membership": ["groups"],
  "cluster/recovery": ["groups", "membership"],
  "cluster/repair": ["groups", "reconfiguration"],
  "shard/leader/cache": ["intake", "write"],
  "shard/leader/expiry": ["cache", "intake", "write"],
  "shard/leader/hooks": ["cache", "intake"],
  "shard/leader/read": ["cache", "transfer"],
  "shard/leader/transactions": ["cache", "expiry", "intake", "write"],
  "shard/leader/transfer": ["write"],
  "shard/leader/write": ["cache", "expiry", "hooks", "intake", "read"],
  "node/client": ["core", "keyspaces"],
  "node/consensus-groups": ["core"],
  "node/keyspaces": ["consensus-groups", "core", "wiring"],
  "node/shared": ["core", "keyspaces"],
  "node/wiring": ["core", "keyspaces"],
  "parts/store": ["queue"],
};
