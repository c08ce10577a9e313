/** Every feature of the shop. */
import type { Feature } from "../feature.ts";
import { alarms } from "./alarms.ts";
import { auditor } from "./auditor.ts";
import { bulk } from "./bulk.ts";
import { checkout } from "./checkout.ts";
import { deposits } from "./deposits.ts";
import { expiry } from "./expiry.ts";
import { hooks } from "./hooks.ts";
import { indexes } from "./indexes.ts";
import { jobs } from "./jobs.ts";
import { localReads } from "./local-reads.ts";
import { payments } from "./payments.ts";
import { puts } from "./puts.ts";
import { rename } from "./rename.ts";
import { schemas } from "./schemas.ts";
import { slips } from "./slips.ts";
import { snapshots } from "./snapshots.ts";
import { streams } from "./streams.ts";
import { tags } from "./tags.ts";
import { upgrade } from "./upgrade.ts";
import { watches } from "./watches.ts";

export const FEATURES: readonly Feature[] = [
  alarms,
  auditor,
  bulk,
  checkout,
  deposits,
  expiry,
  hooks,
  indexes,
  jobs,
  localReads,
  payments,
  puts,
  rename,
  schemas,
  slips,
  snapshots,
  streams,
  tags,
  upgrade,
  watches,
];
