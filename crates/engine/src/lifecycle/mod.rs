//! Creating, opening, reconfiguring, recovering and closing groups.

mod bootstrap;
mod closing;
mod leader;
mod listener;
mod log_status;
mod membership;
mod opening;
mod reads;
mod recovery;
mod remote_groups;
mod removal;
mod shared_groups;
mod snapshot_repair;
mod transfer;

pub(crate) use bootstrap::OpenMode;
pub(crate) use closing::{close, kill, remove};
pub(crate) use log_status::report_log_status;
pub use membership::{GroupStatus, MemberStatus, Role};
pub(crate) use membership::{add_learner, change_members, status, wait_for_member};
pub(crate) use opening::{
    bind, create, create_requested, create_with, open, unknown_group_response,
};
pub(crate) use reads::read_index;
pub(crate) use recovery::{log_end, recover};
pub(crate) use remote_groups::set_remote_members;
pub(crate) use removal::{notify_if_removed, process_removals, watch_silence};
pub(crate) use shared_groups::{add_shard, remove_shard};
pub(crate) use snapshot_repair::{offer_snapshot, read_snapshot_piece};
pub(crate) use transfer::{
    Fitness, Readiness, ShardCoverage, TransferTarget, Transferee, check_could_lead, readiness,
    served_list, transfer_leader, voters_by_progress,
};
