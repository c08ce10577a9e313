//! The simulated network.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::clock::{MILLISECOND, Time};

/// A node's zero-based index in the simulation. Unlike its node id, it survives a disk loss.
pub type NodeIndex = usize;

/// The minimum message latency, and therefore the length of a tick.
pub const LATENCY_MIN: Time = 4 * MILLISECOND;

/// The network's delay and fault rates.
#[derive(Clone, Copy, Debug, Default)]
pub struct NetworkProfile {
    /// The maximum delay on top of `LATENCY_MIN`.
    pub delay_max: Time,
    /// The probability that a send breaks its stream.
    pub break_chance: f64,
    /// The probability that a request is duplicated.
    pub duplicate_chance: f64,
}

/// The immediate result of a send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// The message is in flight and may still be lost.
    InFlight,
    /// The stream broke, and the sender is notified.
    Broken,
    /// The message was dropped silently.
    Lost,
    /// The connection was refused, and the sender is notified.
    Refused,
}

struct Message<T> {
    from: (NodeIndex, u32),
    to: (NodeIndex, u32),
    /// The generation of the stream that carries the message.
    stream: u64,
    content: T,
}

#[derive(Default)]
struct LinkState {
    stream: u64,
    last_arrival: Time,
    /// An extra delay, during which later messages can overtake.
    detour: Time,
}

/// Carries messages of type `T`. Between two processes, messages may be delayed or lost but are
/// reordered only by a detour.
///
/// As in the real transport, a broken stream loses all its messages in flight and the sender soon
/// notices, whereas a partition is silent. Requests may be duplicated, which Raft tolerates.
pub struct Network<T> {
    random: StdRng,
    network_profile: NetworkProfile,
    links: BTreeMap<(NodeIndex, NodeIndex), LinkState>,
    in_flight: BTreeMap<(Time, u64), Message<T>>,
    sent: u64,
    cut: BTreeSet<(NodeIndex, NodeIndex)>,
    /// The boot count of each running node.
    running: BTreeMap<NodeIndex, u32>,
    /// The paused processes.
    paused: Vec<NodeIndex>,
}

impl<T> Network<T> {
    /// Creates a reliable network with no nodes.
    pub fn new(seed: u64) -> Network<T> {
        Network {
            random: StdRng::seed_from_u64(seed),
            network_profile: NetworkProfile::default(),
            links: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            sent: 0,
            cut: BTreeSet::new(),
            running: BTreeMap::new(),
            paused: Vec::new(),
        }
    }

    /// Sets the delay and fault rates for future messages.
    pub fn set_profile(&mut self, network_profile: NetworkProfile) {
        self.network_profile = network_profile;
    }

    /// Marks a node as running with the given boot count, or as down.
    pub fn set_running(&mut self, node_index: NodeIndex, boot: Option<u32>) {
        match boot {
            Some(boot) => self.running.insert(node_index, boot),
            None => self.running.remove(&node_index),
        };
    }

    /// Replaces the set of paused processes.
    pub fn set_paused(&mut self, node_indexes: Vec<NodeIndex>) {
        self.paused = node_indexes;
    }

    /// Whether `to` would currently answer a ping from `from`.
    pub fn answers(&self, from: NodeIndex, to: NodeIndex) -> bool {
        let is_cut = self.cut.contains(&(from, to)) || self.cut.contains(&(to, from));
        !is_cut && !self.paused.contains(&to) && self.running.contains_key(&to)
    }

    /// Cuts or restores a link in one direction.
    pub fn cut(&mut self, from: NodeIndex, to: NodeIndex, cut: bool) {
        if cut {
            self.cut.insert((from, to));
        } else {
            self.cut.remove(&(from, to));
        }
    }

    /// Delays a link's next messages without holding up later ones, like a connection that is
    /// replaced while it still carries data. 0 ends the detour.
    pub fn set_detour(&mut self, from: NodeIndex, to: NodeIndex, delay: Time) {
        self.links.entry((from, to)).or_default().detour = delay;
    }

    /// Restores all links.
    pub fn heal_network(&mut self) {
        self.cut.clear();
    }

    /// Returns true with the given probability, using the network's generator.
    pub fn chance(&mut self, chance: f64) -> bool {
        chance > 0.0 && self.random.random_bool(chance)
    }

    /// Decides whether to duplicate a request.
    pub fn should_duplicate(&mut self) -> bool {
        self.chance(self.network_profile.duplicate_chance)
    }

    /// Sends a message to the process currently running on node `to`.
    pub fn send(&mut self, now: Time, from: (NodeIndex, u32), to: NodeIndex, content: T) -> Sent {
        let pair = (from.0, to);
        let Some(boot) = self.running.get(&to).copied() else {
            return if self.cut.contains(&pair) {
                Sent::Lost
            } else {
                Sent::Refused
            };
        };
        let breaks = self.chance(self.network_profile.break_chance);
        let delay = match self.network_profile.delay_max {
            0 => 0,
            // A long-tailed distribution: most messages are fast, a few very slow.
            longest => (longest as f64 * self.random.random::<f64>().powi(3)) as Time,
        };
        let link = self.links.entry(pair).or_default();
        if breaks {
            link.stream += 1;
            return Sent::Broken;
        }
        if self.cut.contains(&pair) {
            return Sent::Lost;
        }
        let arrival = (now + LATENCY_MIN + delay).max(link.last_arrival);
        link.last_arrival = arrival;
        let arrival = arrival + link.detour;
        self.sent += 1;
        let message = Message {
            from,
            to: (to, boot),
            stream: link.stream,
            content,
        };
        self.in_flight.insert((arrival, self.sent), message);
        Sent::InFlight
    }

    /// Removes the messages that arrive before `end`, in order, as (time, from, to, content).
    pub fn arrivals(&mut self, end: Time) -> Vec<(Time, NodeIndex, NodeIndex, T)> {
        let later = self.in_flight.split_off(&(end, 0));
        let arrived = std::mem::replace(&mut self.in_flight, later);
        let mut arrivals = Vec::new();
        for ((time, _), message) in arrived {
            let pair = (message.from.0, message.to.0);
            let stream = self.links.get(&pair).map_or(0, |link| link.stream);
            let runs = self.running.get(&message.to.0) == Some(&message.to.1);
            // A message is delivered even if its sender has since stopped.
            if runs && stream == message.stream && !self.cut.contains(&pair) {
                arrivals.push((time, pair.0, pair.1, message.content));
            }
        }
        arrivals
    }
}
