/** What remains true of a view once the page has lost its node. Pure. */
import { CELL_NUMBERS, type KeyspaceSummary, type Sample, type View } from "../types.ts";

/** Keeps the names and the history, and marks every state and current figure as unknown. */
export function staleView(view: View): View {
  return {
    ...view,
    isStale: true,
    problems: [],
    reasons: [],
    busyShards: [],
    transactions: undefined,
    nodes: view.nodes.map((node) => ({ ...node, health: "unknown" })),
    groups: view.groups.map((group) => ({ ...group, leader: null, state: "unknown" })),
    keyspaces: view.keyspaces.map(staleKeyspace),
    indexes: view.indexes.map((index) => ({ ...index, progress: null, isReady: false })),
    queues: view.queues.map(({ keyspace }) => ({ keyspace, status: null, error: null })),
    sample: staleSample(view.sample),
  };
}

function staleKeyspace(keyspace: KeyspaceSummary): KeyspaceSummary {
  const unknown = { keys: null, size: null, load: null, filled: null, leader: null, doing: null };
  const shards = keyspace.shards.map(({ name, start, end }) => ({ name, start, end, ...unknown }));
  return { ...keyspace, keys: null, bytes: undefined, withoutLeader: 0, shards };
}

function staleSample({ at, rates, cells }: Sample): Sample {
  const boundaries = Object.entries(cells).map(([name, numbers]) => [
    name,
    numbers.map((number, position) => (position % CELL_NUMBERS === 0 ? number : null)),
  ]);
  return { at, rates: { ...rates, isPartial: true }, cells: Object.fromEntries(boundaries) };
}

/** Whether the keyspace's missing figures are due to an outage, and not merely about to arrive. */
export function isUnknown({ withoutLeader }: KeyspaceSummary, view: View): boolean {
  // The directory holds the statistics, and is listed with the other groups without a leader.
  const isDirectoryDown = view.groups.some(
    ({ name, state }) => name === "RaftKV.Keyspaces" && state === "no leader",
  );
  return view.isStale === true || Boolean(withoutLeader) || isDirectoryDown;
}
