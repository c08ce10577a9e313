//! Members whose log may end before what they acknowledged: entries were buffered when the machine
//! lost its memory, or the member was to end with its process, and has nothing but its vote. A leader
//! may have committed with their help what they do not have any more.
//!
//! Such a member stores and acknowledges as ever, but gives no vote and does not stand until it
//! knows what a log must reach to have all that it acknowledged. One of these tells it:
//! - a leader of its term or a later one: what it ever sent is in its log;
//! - all other voters: whatever was acknowledged with this member's help is in one of their logs;
//! - that a majority is in doubt. What only those members had is lost, as it may be when so many
//!   lose their memory at once, and they go on with the rest instead of waiting for each other.
//!
//! All of it stands with the vote, as what a removed member promised (`member_record.rs`).

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::impls::leader_id_adv::LeaderId;
use raft_kv_journal::Journal;
use rustc_hash::FxHashMap;

use crate::error::{EngineError, damaged};
use crate::raft::codec::{decode_log_id, encode_log_id};
use crate::raft::member_record::{MemberRecord, Removal};
use crate::raft::types::LogId;

/// No log reaches it: it is not known yet what one must reach.
pub(crate) const UNKNOWN: LogId = log_id(u64::MAX);

/// Every log reaches it: a majority is in doubt. Goes with the next entry of a leader.
pub(crate) const GIVEN_UP: LogId = log_id(0);

const fn log_id(number: u64) -> LogId {
    let leader_id = LeaderId {
        term: number,
        node_id: 0,
    };
    LogId {
        leader_id,
        index: number,
    }
}

/// Whether a member with this promise may lack something that it acknowledged, as far as it knows.
pub(crate) fn is_in_doubt(log_end: Option<LogId>) -> bool {
    log_end.is_some_and(|log_end| log_end == UNKNOWN || log_end == GIVEN_UP)
}

/// Whether a member with this promise must not lead: its log may not reach it.
pub(crate) fn may_lack(log_end: Option<LogId>) -> bool {
    log_end.is_some_and(|log_end| log_end != GIVEN_UP)
}

/// Puts every member in doubt that ever voted and may have forgotten something.
pub(crate) fn begin(journal: &Journal) -> Result<(), EngineError> {
    // Of what ended with a process there are votes of groups that are not there.
    put_in_doubt(journal, journal.left_over(), Some(Removal::LeftOut(None)))?;
    if !journal.forgot() {
        return Ok(());
    }
    tracing::warn!(
        "the machine was started anew while entries were only in its memory: the log may have lost \
         its end, and gives no votes until others tell how far it went"
    );
    put_in_doubt(journal, journal.forgetful(), None)?;
    Ok(journal.clear_forgotten()?)
}

fn put_in_doubt(
    journal: &Journal,
    groups: Vec<u32>,
    removal: Option<Removal>,
) -> Result<(), EngineError> {
    let (sender, receiver) = std::sync::mpsc::channel();
    for group in groups {
        let log = journal.group(group);
        let Some(record) = MemberRecord::of(&log.state()).map_err(damaged)? else {
            continue;
        };
        if record.removal.is_none() && record.vote.leader_id().term > 0 {
            let sender = sender.clone();
            let doubted = MemberRecord {
                promised_log_end: Some(UNKNOWN),
                removal,
                ..record
            };
            log.save_vote(
                doubted.encode(),
                Box::new(move |saved| drop(sender.send(saved))),
            );
        }
    }
    drop(sender);
    journal.work_off(tokio::time::Instant::now().into_std());
    receiver.iter().collect::<Result<(), _>>()?;
    Ok(())
}

/// What a member says to one that is in doubt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) in_doubt: bool,
    /// The term in which it leads, or 0.
    pub(crate) leads: u64,
    pub(crate) last_log: Option<LogId>,
}

impl Standing {
    /// To send.
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.put_u8(u8::from(self.in_doubt));
        bytes.put_u64_le(self.leads);
        bytes.put_slice(&encode_log_id(self.last_log.as_ref()));
        bytes.freeze()
    }

    /// As received; `None` when it is none.
    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        Some(Self {
            in_doubt: bytes.try_get_u8().ok()? == 1,
            leads: bytes.try_get_u64_le().ok()?,
            last_log: decode_log_id(bytes).ok()?,
        })
    }
}

/// What a log must reach to have all that member `own`, whose last vote was in `term`, may have
/// acknowledged; `None`: the answers do not tell.
pub(crate) fn log_end_of(
    voters: &[Vec<u64>],
    own: u64,
    term: u64,
    answers: &FxHashMap<u64, Standing>,
) -> Option<LogId> {
    let reached = |standing: &Standing| standing.last_log.unwrap_or(GIVEN_UP);
    let leader = answers.values().find(|it| it.leads >= term.max(1));
    if let Some(leader) = leader {
        return Some(reached(leader));
    }
    let doubts = |node: &&u64| **node == own || answers.get(node).is_some_and(|it| it.in_doubt);
    let most = |set: &Vec<u64>| set.iter().filter(doubts).count() > set.len() / 2;
    if !voters.is_empty() && voters.iter().all(most) {
        return Some(GIVEN_UP);
    }
    let mut others = voters.iter().flatten().filter(|node| **node != own);
    let all = others.all(|node| answers.contains_key(node));
    let newest = answers.values().map(reached).max();
    newest.filter(|_| all)
}
