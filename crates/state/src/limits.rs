//! Every limit of a shard's state, with its unit.

/// Bytes of an encoded key.
pub const KEY_BYTES_MAX: usize = 64 * 1024 - 1;

/// Nodes whose requests a shard remembers, to apply none twice; the one not heard for longest goes.
/// An entry names no more.
pub const SESSIONS_MAX: usize = 1024;

/// Records that a leaf of the table holds before it becomes a branch.
pub(crate) const LEAF_RECORDS_MAX: usize = 32;

/// The same where they rest: fewer would take more memory.
pub(crate) const RESTING_RECORDS_MAX: u64 = 512;

/// The same where lives end among them: all are read for each that does.
pub(crate) const RESTING_MORTALS_MAX: u64 = 64;

/// Bytes of memory that they take once they are read, unless it is one.
pub(crate) const RESTING_BYTES_MAX: u64 = 256 * 1024;

/// Bytes that are read for a page of records beside those that it is to have: an event loop waits for it.
pub(crate) const PAGE_EFFORT_BYTES: usize = 2 * 1024 * 1024;

/// What the look at a record counts for among them.
pub(crate) const RECORD_EFFORT_BYTES: usize = 64;

/// Keys of an entry, and its bytes, up to which they are brought to hand. With more a change of threads hardly counts.
pub(crate) const AT_HAND_KEYS_MAX: usize = 32;
pub(crate) const AT_HAND_BYTES_MAX: usize = 16 * 1024;

/// Keys of an entry for which the processor fetches together what they need: that stays in its nearest cache.
pub(crate) const WARMED_KEYS: usize = 32;

/// Keys that a disk is asked for at once; and the first ones of them, by which it shows whether it has to be.
pub(crate) const ASKED_AHEAD_KEYS_MAX: usize = 16 * 1024;
pub(crate) const ASKED_AHEAD_TRIES: usize = 16;

/// What a record takes beside itself: its share of the trie, spare room in its leaf, and what the allocator adds.
pub(crate) const RECORD_SPARE_BYTES: usize = 80;

/// Records, and their bytes, that are read from a file for the sake of one.
pub(crate) const BLOCK_RECORDS: usize = 32;
pub(crate) const BLOCK_BYTES: u64 = 4096;

/// Keys that share 8 KiB of a sieve: it takes one in sixteen of all others for one of them.
pub(crate) const SIEVE_PART_KEYS: usize = 4096;

/// Pieces of a value that are kept together: what is copied when one of them changes while a frozen state
/// has them as well.
pub(crate) const PIECES_TOGETHER_MAX: usize = 128;

/// Records with which a branch of the table becomes a leaf again.
pub(crate) const BRANCH_RECORDS_MIN: u64 = 16;

/// Request numbers whose results are kept together: what is copied when one of them changes while a
/// frozen state has them as well.
pub(crate) const RESULTS_TOGETHER: u64 = 256;

/// Bytes of a session's results up to which those that are settled wait for the others of their chunk.
pub(crate) const RESULTS_LIGHT_BYTES_MAX: u64 = 512 * 1024;

/// Bytes that a result takes beside its own.
pub(crate) const RESULT_BYTES: u64 = 48;

/// Bytes of results that a shard keeps for commands with ids. Certificates hold
/// them, which have to fit into an argument. Tests get there sooner.
pub(crate) const IDS_BYTES_MAX: u64 = if cfg!(test) {
    8 * 1024
} else {
    4 * 1024 * 1024
};

/// Sessions of them that a leader settles at once: its entry has to name them.
pub(crate) const ID_SESSIONS_SETTLED_MAX: usize = SESSIONS_MAX / 4;

/// Bytes of them in one session: what is forgotten together.
pub(crate) const ID_SESSION_BYTES: u64 = IDS_BYTES_MAX / 8;

/// Bytes of a snapshot in one piece, without its checksum.
pub const PIECE_BYTES: usize = 64 * 1024;

/// The highest request number, and the highest version: the last whole number that TypeScript tells
/// from its neighbours.
pub(crate) const NUMBER_MAX: u64 = (1 << 53) - 1;

/// Commands that wait in a shard for their range to arrive.
pub(crate) const PARKED_COMMANDS_MAX: usize = 10_000;

/// Bytes of their keys and arguments.
pub(crate) const PARKED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Milliseconds for which they wait.
pub(crate) const PARKED_TIME_MS_MAX: u64 = 2_000;

/// Removed keys that the sender of a range keeps in mind; one more ends the transfer. Tests get there
/// sooner.
pub(crate) const REMOVED_KEYS_MAX: u64 = if cfg!(test) { 100 } else { 100_000 };

/// Keys that go to another shard together: what is taken in without a stop.
pub(crate) const KEYS_TOGETHER: u64 = 512;

/// Where many bytes are asked for it is one for so many of them.
pub(crate) const COPIED_KEY_BYTES: u64 = 128;

/// What a command that a hook is to be told of takes beside its bytes.
pub(crate) const HOOKED_SPARE_BYTES: usize = 200;

/// Bytes of values in pieces from which on the host is given no further one together with them.
pub(crate) const UNTOLD_VIEW_BYTES: usize = 4 * 1024 * 1024;

/// Keys of which an alarm is due that a leader is given at once.
pub(crate) const ALARMS_TOGETHER: usize = 10_000;

/// Keys whose life has ended that usually go with one entry: applying it holds nothing up for long.
pub(crate) const ENDED_TOGETHER: u64 = 1_000;

/// Bytes of keys of either kind from which on no further one goes with them.
pub(crate) const ENDED_BYTES: usize = 256 * 1024;

/// The same of their values: all are read to be found, and come into memory for alarms, watches and the hook.
pub(crate) const ENDED_VALUES_BYTES: usize = 4 * 1024 * 1024;

/// A value for the hook that was made from so many commands is kept for the next one on its key.
pub(crate) const BOOKMARKED_AFTER_COMMANDS: usize = 16;
