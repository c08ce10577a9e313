//! Reads on followers under a read lease. Like `ts/replica/addon/read-lease.ts`, they use only the shared
//! memory and the clock, and they cache values with a stamp.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft_kv_engine::ReadLeaseMemory;
use raft_kv_routing::KeyspaceHasher;

use crate::facts::{Fact, ReadPath};
use crate::native::local_read_state::{Cached, Found};
use crate::native::{self, KEYSPACE};
use crate::process::Process;

/// The read rate that followers report. It outweighs any simulated write rate.
pub const READS_PER_SECOND: u32 = 100_000;

/// One in this many reads is descheduled between its steps.
const INTERRUPTED_EVERY: u64 = 8;
const INTERRUPTION: Duration = Duration::from_millis(6);

/// Repeats the demand for a group's lease. Also allows leases, since a reopened replica forgets it.
pub fn repeat_demand(process: &Process, group: u32) {
    if !process.groups.slots.lock().contains_key(&group) {
        return;
    }
    process.engine.allow_read_leases(group, Some(""));
    if process.has_follower_leases && !process.groups.local_reads.lock().unwanted.contains(&group) {
        process.engine.request_read_lease(group, READS_PER_SECOND);
    }
}

/// Releases a group's lease, or asks for it again.
pub fn set_wanted(process: &Process, group: u32, is_wanted: bool) {
    process.note(format_args!("group {group}: wants a lease: {is_wanted}"));
    if is_wanted {
        process.groups.local_reads.lock().unwanted.remove(&group);
        repeat_demand(process, group);
    } else {
        process.groups.local_reads.lock().unwanted.insert(group);
        process.engine.request_read_lease(group, 0);
    }
}

/// Whether the group's read lease runs here.
pub fn holds_lease(process: &Process, group: u32) -> bool {
    let memory = process.engine.read_lease(group);
    memory.is_some_and(|memory| is_running(process, &memory))
}

/// Whether the lease in `memory` runs.
pub fn is_running(process: &Process, memory: &ReadLeaseMemory) -> bool {
    let until = memory.cells()[ReadLeaseMemory::LEASE].load(Ordering::SeqCst) as i32;
    process.is_before_tick(until)
}

/// Whether a value with this stamp is current.
pub fn covers(process: &Process, memory: &ReadLeaseMemory, key: u32, stamp: f64) -> bool {
    let hash = KeyspaceHasher::new(KEYSPACE).hash(&key.to_le_bytes()).hash;
    let slot = memory.slot_of(hash);
    let range = memory.get(ReadLeaseMemory::START)..memory.get(ReadLeaseMemory::END);
    is_running(process, memory)
        && memory.get(slot).max(memory.get(ReadLeaseMemory::FLOOR)) <= stamp
        && range.contains(&hash.into())
}

/// Reads a key if the lease covers it.
pub fn read(process: &Arc<Process>, read: u64, group: u32, key: u32) {
    let memory = process.engine.read_lease(group);
    let Some(memory) = memory.filter(|memory| is_running(process, memory)) else {
        return;
    };
    process.record(Fact::ReadBegun { read, group, key });
    let local_reads = process.groups.local_reads.lock();
    let cached = local_reads.cache.get(&(group, key));
    let cached = cached.filter(|it| Arc::ptr_eq(&it.memory, &memory));
    if let Some(cached) = cached.filter(|it| covers(process, &memory, key, it.stamp)) {
        record_horizon(process, group, &memory);
        return answer(process, read, cached.found, ReadPath::ReadLease);
    }
    drop(local_reads);
    let process = process.clone();
    let interrupt = move || async move {
        if read.is_multiple_of(INTERRUPTED_EVERY) {
            tokio::time::sleep(INTERRUPTION).await;
        }
    };
    drop(tokio::spawn(async move {
        let stamp = memory.get(ReadLeaseMemory::APPLIED);
        interrupt().await;
        // As in the real runtime, the keys of a closed group look absent.
        let found = native::read(&process.engine, group, key).unwrap_or_default();
        interrupt().await;
        if covers(&process, &memory, key, stamp) {
            answer(&process, read, found, ReadPath::ReadLease);
            let cached = Cached {
                memory,
                stamp,
                found,
            };
            let cache = &mut process.groups.local_reads.lock().cache;
            cache.insert((group, key), cached);
        }
    }));
}

/// Records the result of a read.
pub fn answer(process: &Process, read: u64, (length, last): Found, path: ReadPath) {
    process.record(Fact::Read {
        read,
        node_index: process.socket.node_index,
        length,
        last,
        path,
    });
}

/// Records the horizon of a running lease.
pub fn record_horizon(process: &Process, group: u32, memory: &ReadLeaseMemory) {
    if let Some(seen) = process.inspect(group, u64::MAX) {
        process.record(Fact::Horizon {
            group,
            term: seen.term,
            time_ms: memory.get(ReadLeaseMemory::HORIZON),
        });
    }
}

/// Records the time that a query on the leader would see.
pub fn record_time(process: &Process, group: u32) {
    let term = process.inspect(group, u64::MAX).and_then(|it| it.leads);
    if let (Some(term), Some(time_ms)) = (term, process.engine.group_time_ms(group)) {
        process.record(Fact::ShardTime {
            group,
            term,
            time_ms,
        });
    }
}
