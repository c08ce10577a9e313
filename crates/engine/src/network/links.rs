//! What all groups of an engine share of the way to other nodes, and what engines ask each other
//! beside Raft's requests.

use std::sync::{Arc, OnceLock};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

use crate::limits::{ARREARS_BYTES_MAX, CREATE_MEMBER_INTERVAL};
use crate::network::log_ids::{PADDED_LOG_ID_BYTES, get_padded, put_padded};
use crate::network::peers::{Answer, LogId, Member, PeerError, Peers, Pieces, Request, Response};
use crate::world::spawn;

/// Methods of calls between engines.
pub(crate) mod method {
    /// A leader has a member here that this node does not know: group, descriptor.
    pub(crate) const CREATE_MEMBER: u32 = 1;
    /// A membership leaves the receiving node out: group, membership.
    pub(crate) const LEFT_OUT: u32 = 2;
    /// Commands for a group that the receiving node leads: an entry, with its group before it.
    pub(crate) const COMMANDS: u32 = 3;
    /// Something that hosts say to each other.
    pub(crate) const HOST: u32 = 4;
    /// The sender lives, and leads sleeping groups: a version, and what it stands for.
    pub(crate) const SLEEP: u32 = 5;
    /// Whether the receiving node's member could lead: a group. The second byte of the answer, which earlier
    /// releases lack, says whether it has much to apply first.
    pub(crate) const COULD_LEAD: u32 = 6;
    /// The sender's member hears of no leader, and asks to be told if it was left out: a group.
    pub(crate) const SILENCE: u32 = 7;
    /// How the receiving node's member stands, for one that may have forgotten entries: a group.
    pub(crate) const STANDING: u32 = 8;
    /// The last entry that the receiving node has applied, if it leads, or 0: a group. Earlier releases refuse it.
    pub(crate) const PROGRESS: u32 = 9;
}

/// Another node said that this one is no member of a group any more, which is to be seen to.
#[derive(Debug)]
pub(crate) struct LeftOut {
    pub(crate) group: u32,
    /// The membership that leaves it out, if there is one.
    pub(crate) membership: Option<LogId>,
}

/// What a node is told that is to have a member of a group.
pub(crate) struct Invitation {
    pub(crate) group: u32,
    pub(crate) descriptor: Bytes,
    /// The membership that wants it.
    pub(crate) membership: Option<LogId>,
}

/// See the module.
pub(crate) struct Links {
    peers: OnceLock<Arc<dyn Peers>>,
    asked: Mutex<FxHashMap<(u32, u64), Instant>>,
    arrears: Mutex<FxHashMap<u64, Arc<Semaphore>>>,
    left_out: mpsc::UnboundedSender<LeftOut>,
}

fn alone<T: Send + 'static>() -> Answer<T> {
    let error = PeerError::NotSent("this engine has no way to other nodes".into());
    std::future::ready(Err(error)).boxed()
}

impl Links {
    /// No way yet. The receiver hears of groups that leave this node out.
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<LeftOut>) {
        let (left_out, receiver) = mpsc::unbounded_channel();
        let links = Self {
            peers: OnceLock::new(),
            asked: Mutex::default(),
            arrears: Mutex::default(),
            left_out,
        };
        (links, receiver)
    }

    /// Sets the way; whether it was the first one.
    pub(crate) fn connect(&self, peers: Arc<dyn Peers>) -> bool {
        self.peers.set(peers).is_ok()
    }

    /// Queues a request.
    pub(crate) fn request(&self, to: &Member, group: u32, request: Request) -> Answer<Response> {
        let peers = self.peers.get();
        peers.map_or_else(alone, |peers| peers.request(to, group, request))
    }

    /// See [`Peers::turn`].
    pub(crate) fn turn(&self, node: u64) -> Option<BoxFuture<'static, ()>> {
        self.peers.get()?.turn(node)
    }

    /// The room on the way to a node for entries that it has missed, in bytes.
    pub(crate) fn arrears(&self, node: u64) -> Arc<Semaphore> {
        let mut rooms = self.arrears.lock();
        rooms.retain(|_, room| Arc::strong_count(room) > 1);
        let new = || Arc::new(Semaphore::new(ARREARS_BYTES_MAX));
        rooms.entry(node).or_insert_with(new).clone()
    }

    /// Sends a snapshot.
    pub(crate) fn snapshot(&self, to: &Member, header: Bytes, pieces: Pieces) -> Answer<Bytes> {
        match self.peers.get() {
            Some(peers) => peers.snapshot(to, header, pieces),
            None => alone(),
        }
    }

    /// Asks a node's engine something.
    pub(crate) fn call(&self, to: &Member, method: u32, body: Bytes) -> Answer<Bytes> {
        let peers = self.peers.get();
        peers.map_or_else(alone, |peers| peers.call(to, method, body))
    }

    /// Asks a node to create the member that it does not know, unless that was done just now.
    pub(crate) fn create_member(&self, to: &Member, invitation: &Invitation) {
        let now = Instant::now();
        {
            let mut asked = self.asked.lock();
            asked.retain(|_, at| now.duration_since(*at) < CREATE_MEMBER_INTERVAL);
            if asked.contains_key(&(invitation.group, to.node)) {
                return;
            }
            asked.insert((invitation.group, to.node), now);
        }
        // Whether it worked is seen at the next request.
        spawn(self.make_member(to, invitation).map(drop));
    }

    /// Has a node create the member that it is to have; the answer comes once it has it.
    pub(crate) fn make_member(&self, to: &Member, invitation: &Invitation) -> Answer<Bytes> {
        let mut body = head(invitation.group, invitation.membership);
        body.put_slice(&invitation.descriptor);
        self.call(to, method::CREATE_MEMBER, body.freeze())
    }

    /// Tells a node that it is no member any more.
    pub(crate) fn tell_left_out(&self, group: u32, to: &Member, membership: Option<LogId>) {
        let body = head(group, membership).freeze();
        // A node that does not hear it is told when it stands for election, or asks.
        spawn(self.call(to, method::LEFT_OUT, body).map(drop));
    }

    /// This node is no member of the group any more, as another node said or as its silence tells.
    pub(crate) fn heard_left_out(&self, group: u32, membership: Option<LogId>) {
        // The engine is gone when nobody takes it.
        drop(self.left_out.send(LeftOut { group, membership }));
    }
}

fn head(group: u32, membership: Option<LogId>) -> BytesMut {
    let mut body = BytesMut::new();
    body.put_u32_le(group);
    put_padded(&mut body, membership);
    body
}

/// Reads a group's number and a log id from the head of a call's body.
pub(crate) fn get_head(body: &mut Bytes) -> Option<(u32, Option<LogId>)> {
    if body.remaining() < 4 + PADDED_LOG_ID_BYTES {
        return None;
    }
    Some((body.get_u32_le(), get_padded(body)))
}
