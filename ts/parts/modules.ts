/** The modules of all parts and adapters. */
import type { ValuePerKey } from "../node/core-api.ts";
import { cacheModule } from "./cache/module.ts";
import { countersModule } from "./counters-module.ts";
import { leaderboardsModule } from "./leaderboard/module.ts";
import { lockModule } from "./lock/module.ts";
import { messagesModule } from "./messages-module.ts";
import { nextCacheModule } from "./nextjs/module.ts";
import { presenceModule } from "./presence/module.ts";
import { queueModule } from "./queue/module.ts";
import { expressLimitModule } from "./rate-limit/express-module.ts";
import { flexibleLimitModule } from "./rate-limit/flexible-module.ts";
import { limitModule } from "./rate-limit/module.ts";
import { throttlerModule } from "./rate-limit/throttler-module.ts";
import { sessionsModule } from "./sessions-module.ts";
import { storeModule } from "./store/module.ts";
import { streamsModule } from "./streams/module.ts";
import { valuesModule } from "./values-module.ts";

/** Members run these for clients. Each `kind` is stored in the directory, and must not change. */
export const PART_MODULES = [
  cacheModule,
  countersModule,
  leaderboardsModule,
  lockModule,
  messagesModule,
  nextCacheModule,
  presenceModule,
  queueModule,
  expressLimitModule,
  flexibleLimitModule,
  limitModule,
  throttlerModule,
  sessionsModule,
  storeModule,
  streamsModule,
  valuesModule,
] as readonly ValuePerKey[];
