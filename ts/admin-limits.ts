/** The limits of what operators see and do; `limits.ts` gives them on with all others. */

// Administration

/** Bytes of the head of a request: the token of a watch grows with its shards. */
export const ADMIN_HEAD_BYTES_MAX: number = 128 * 1024;
/** Milliseconds that a node has to report to another that was asked about the cluster. */
export const ADMIN_CALL_MS = 2_000;
/** Milliseconds that a leader transfer, split or merge is waited for. */
export const ADMIN_WAIT_MS = 60_000;
/** Milliseconds that the draining of a node is waited for. */
export const ADMIN_DRAIN_MS = 600_000;
/** Milliseconds between two looks at whether what was asked for has come about. */
export const ADMIN_POLL_MS = 20;
/** Bytes of committed entries that wait to be applied on a node that counts as ready. */
export const READY_APPLY_BYTES_MAX = 8 * 1024 * 1024;
/** Groups whose replicas are compared at once where somebody asks for it. */
export const VERIFIED_AT_ONCE = 4;
/** Milliseconds that a node has to compute the checksum of a replica that somebody asks for. */
export const VERIFY_CALL_MS = 20_000;
/** Shards that `top` shows at most. */
export const TOP_SHARDS_MAX = 1_000;
/** Schedules that are looked at for a view of all. */
export const SCHEDULES_READ_MAX = 500;
/** Schedules that such a view names. */
export const SCHEDULES_SHOWN_MAX = 10;
/** Milliseconds after its time in which somebody has to begin a run: clocks differ, and processes start. */
export const SCHEDULE_LATE_MS_MAX = 10_000;
/** Log lines that a node keeps for a system dump. */
export const RECENT_LINES_MAX = 200;
/** Bytes of the body of a request to the admin server. */
export const ADMIN_BODY_BYTES_MAX = 1024 * 1024;
/** Requests that the admin server answers at a time. */
export const ADMIN_REQUESTS_AT_ONCE_MAX = 32;
/** Responses of the admin server that stay open, as the dashboard's do. */
export const ADMIN_STREAMS_MAX = 32;
/** Connections to the admin server; beyond them the one ends that was silent for longest. */
export const ADMIN_CONNECTIONS_MAX = 128;
/** Milliseconds after which a connection to the admin server ends on which no request comes. */
export const ADMIN_SILENCE_MS = 10_000;
/** Milliseconds in which a request to the admin server has to have arrived with its body. */
export const ADMIN_REQUEST_MS = 60_000;
/** Milliseconds between two looks for connections whose time is up. */
export const ADMIN_LOOK_MS = 500;

// Backup and restore

/** Bytes of the entries that are read and placed at a time; a single one may be longer. */
export const BACKUP_PIECE_BYTES = 128 * 1024;
/** Bytes of pieces that share a call, a write or a read: in a busy service each of these waits for a turn of the event loop. */
export const BACKUP_BATCH_BYTES = 1024 * 1024;
/** Milliseconds that a call with several pieces is to take at most, beside its way: on a thin line others wait behind it. */
export const BACKUP_BATCH_MS = 100;
/** Bytes of a backup that are flushed at a time: a log on the same disk waits for each flush. */
export const BACKUP_SYNC_BYTES = 8 * 1024 * 1024;
/** Ranges that a node gives to whoever makes a backup, at a time. */
export const BACKUP_READINGS_MAX = 4;
/** Milliseconds after which a range that nobody takes the next piece of is given no longer. */
export const BACKUP_IDLE_MS_MAX = 30_000;
/** Milliseconds that a node has to begin with a range, or to give a piece of it. */
export const BACKUP_CALL_MS = 10_000;
/** Milliseconds that a backup or restore waits for whoever owns a hash. */
export const BACKUP_OWNER_WAIT_MS = 30_000;
/** Milliseconds between two looks for whoever owns a hash. */
export const BACKUP_OWNER_POLL_MS = 50;
/** For how many milliseconds a backup that meets damaged keys waits for another node to lead them. */
export const BACKUP_HEIR_WAIT_MS = 2_000;
/** Times that a range is begun again when its reading breaks off. */
export const BACKUP_ATTEMPTS = 10;
/** Bytes of the description of a backup. */
export const BACKUP_DESCRIPTION_BYTES_MAX = 64 * 1024 * 1024;
/** Pieces of a backup that are placed at a time. */
export const RESTORE_PIECES_AT_ONCE = 4;
/** Bytes of a request that brings a piece of a backup to the admin server. */
export const RESTORE_BODY_BYTES_MAX = 32 * 1024 * 1024;

// The dashboard

/** Milliseconds between two looks at what the dashboard shows. */
export const DASHBOARD_INTERVAL_MS = 1_000;
/** Milliseconds between two questions of other nodes which groups they lead, while somebody looks. */
export const DASHBOARD_LEADERS_MS = 5_000;
/** Samples of loads that are kept: five minutes. */
export const DASHBOARD_SAMPLES_MAX = 300;
/** Splits and merges that are kept: what a picture of the samples has room for. */
export const DASHBOARD_MARKS_MAX = 300;
/** Cells of one keyspace in a sample; neighbouring shards share one where there are more. */
export const DASHBOARD_CELLS_MAX = 64;
/** Keyspaces that the dashboard shows. */
export const DASHBOARD_KEYSPACES_MAX = 8;
/** Events that are kept for the dashboard. */
export const DASHBOARD_HAPPENINGS_MAX = 100;
/** Milliseconds within which the same thing told again is no other happening. */
export const DASHBOARD_REPEAT_MS = 5_000;
/** Seconds over which rates and latencies are taken. */
export const DASHBOARD_RATE_SECONDS = 5;
/** Groups that the dashboard lists. */
export const DASHBOARD_GROUPS_MAX = 500;
/** Shards of a keyspace that the dashboard lists. */
export const DASHBOARD_SHARDS_MAX = 500;
