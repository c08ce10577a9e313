/** The parts that the benchmark times, by the name of their workload. */

import type { PartName } from "../scenarios.ts";
import { cacheMiss } from "./cache.ts";
import { documents } from "./documents.ts";
import { indexPage, setMany, uniqueInsert } from "./indexes.ts";
import { jobs } from "./jobs.ts";
import { limits } from "./limits.ts";
import { locks } from "./locks.ts";
import type { Part } from "./part.ts";
import { sessions } from "./sessions.ts";
import { streams } from "./streams.ts";

export const PARTS: Readonly<Record<PartName, Part>> = {
  sessions,
  limits,
  locks,
  "cache-miss": cacheMiss,
  jobs,
  stream: streams,
  "unique-insert": uniqueInsert,
  "index-page": indexPage,
  "document-read": documents(0.95),
  "document-change": documents(0),
  "set-many": setMany,
};
