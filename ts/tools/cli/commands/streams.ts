/** `raft-kv streams`: shows the lag of consumers, and removes streams and consumers. */
import { spanText } from "../../../admin/format.ts";
import type { ConsumerStatus, StreamsRemoval, StreamsView } from "../../../admin/streams/types.ts";
import { type Action, runAction } from "../actions.ts";
import { type CliCommand, EXIT, type ExitCode, type Invocation } from "../command.ts";
import { withOutcome } from "../connection.ts";
import { count } from "../format.ts";
import type { Column, Screen } from "../screen.ts";

/** A consumer, or a keyspace that has none or could not be read. */
interface Row extends StreamsView {
  readonly consumer?: ConsumerStatus;
}

const ACTIONS: ReadonlyMap<string, Action> = new Map<string, Action>([
  ["status", { usage: "[KEYSPACE]", run: showStatus }],
  ["remove", removal("remove", "stream", "with all its entries")],
  ["remove-consumer", removal("remove-consumer", "consumer", "with its positions")],
]);

export const streams: CliCommand = {
  name: "streams",
  parameters: "ACTION [KEYSPACE] [NAME]",
  summary: "show consumer lag, and manage streams",
  details: [
    "status [KEYSPACE] shows each consumer's unprocessed entries, and the streams in which it is behind or failing.",
    "remove KEYSPACE STREAM deletes a stream with all its entries.",
    "remove-consumer KEYSPACE CONSUMER stops a consumer and deletes its positions, so that retention no longer waits for it.",
  ].join("\n\n"),
  run: async (invocation) => runAction(streams, ACTIONS, invocation),
};

const COLUMNS: readonly Column<Row>[] = [
  { title: "STREAMS", value: ({ keyspace }) => keyspace },
  {
    title: "KEEP",
    value: ({ status, error }) => {
      if (status === null) return `unavailable (${error})`;
      return status.keep === null ? "for ever" : spanText(status.keep);
    },
    colour: ({ status }) => (status === null ? "red" : undefined),
  },
  { title: "CONSUMER", value: ({ consumer }) => consumer?.name ?? "-" },
  countColumn("LAG", "lag"),
  countColumn("BEHIND", "streamsBehind"),
  {
    ...countColumn("FAILING", "streamsFailing"),
    colour: ({ consumer }) => (consumer?.streamsFailing ? "red" : undefined),
  },
];

function countColumn(title: string, field: Exclude<keyof ConsumerStatus, "name">): Column<Row> {
  return { title, right: true, value: ({ consumer }) => (consumer ? count(consumer[field]) : "-") };
}

/** Prints a row for each consumer. */
export function printStreams(screen: Screen, views: readonly StreamsView[]): void {
  const rows = views.flatMap((view): Row[] =>
    view.status?.consumers.length
      ? view.status.consumers.map((consumer) => ({ ...view, consumer }))
      : [view],
  );
  screen.table(COLUMNS, rows, "no streams");
}

async function showStatus(
  { server, screen, json }: Invocation,
  keyspace: string | undefined,
): Promise<ExitCode> {
  const views = await server.read<StreamsView[]>("streams", { keyspace });
  if (json) screen.json(views);
  else printStreams(screen, views);
  return views.some(({ status }) => status === null) ? EXIT.degraded : EXIT.good;
}

function removal(route: string, what: "stream" | "consumer", effect: string): Action {
  return {
    usage: `KEYSPACE ${what.toUpperCase()}`,
    async run({ server, screen, json, confirm }, keyspace, name) {
      await confirm(`Remove the ${what} ${name} of ${keyspace}, ${effect}?`);
      const result = await server
        .call<StreamsRemoval>(`streams/${route}`, { keyspace, [what]: name })
        .catch(withOutcome);
      if (json) screen.json(result);
      else if (result.existed) screen.line(`Removed the ${what} ${name}.`);
      else screen.line(`${keyspace} has no ${what} ${name}.`);
      return result.existed ? EXIT.good : EXIT.failed;
    },
  };
}
