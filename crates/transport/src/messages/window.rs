//! The congestion window of an outbound stream.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::wire::Ping;

/// Bytes that may always be in flight to a peer.
const WINDOW_BYTES_MIN: u64 = 128 * 1024;

/// Added to the window's time span, so that scheduling delays do not leave the link idle.
const WINDOW_SLACK: Duration = Duration::from_millis(30);

/// Pings sent per window of data.
const PINGS_PER_WINDOW: u64 = 8;

/// Maximum number of unanswered pings that are tracked.
const PENDING_PINGS_MAX: usize = 256;

/// An unanswered ping.
struct PendingPing {
    at: Duration,
    sent: u64,
    /// Bytes in flight when it was sent.
    in_flight: u64,
    /// No other ping was in flight.
    is_alone: bool,
}

/// Keeps enough bytes in flight to saturate the link without building a long queue.
///
/// HTTP/2 and the kernel buffer megabytes, which take seconds to drain on a slow link. Frames
/// therefore carry pings, whose pongs acknowledge received bytes independently of the peer's disk
/// and JS runtime. The window is a fixed minimum plus the bytes acknowledged in the last 1.5 round
/// trips and `WINDOW_SLACK`, so it grows until the link is saturated. An increase in base latency
/// is detected only when the link is next idle.
///
/// Offsets are in bytes from the start of the stream.
pub(crate) struct Window {
    /// The origin of ping timestamps.
    clock: Instant,
    incarnation: u64,
    ping_interval: Duration,
    /// The timestamp of the last answered ping.
    answered: Duration,
    /// The timestamp of the latest ping.
    pinged: Duration,
    /// When the stream last ceased to be idle, or `None` while it is idle.
    busy_since: Option<Duration>,
    sent: u64,
    acknowledged: u64,
    /// The round-trip time of the idle link.
    round_trip: Duration,
    pings: VecDeque<PendingPing>,
    /// The arrival time of each recent pong, and the acknowledged offset before it.
    pongs: VecDeque<(Duration, u64)>,
}

impl Window {
    pub(crate) fn new(clock: Instant, incarnation: u64, ping_interval: Duration) -> Self {
        Self {
            clock,
            incarnation,
            ping_interval,
            answered: Duration::ZERO,
            pinged: Duration::ZERO,
            busy_since: Some(Duration::ZERO),
            sent: 0,
            acknowledged: 0,
            round_trip: Duration::MAX,
            pings: VecDeque::new(),
            pongs: VecDeque::new(),
        }
    }

    /// The stream offset after sending `bytes` more.
    pub(super) fn offset_after(&self, bytes: usize) -> u64 {
        self.sent + bytes as u64
    }

    /// Whether an offset lies inside the window.
    pub(super) fn contains(&self, offset: u64) -> bool {
        offset < self.acknowledged + self.size()
    }

    fn size(&self) -> u64 {
        let before = self.pongs.front().map_or(0, |(_, before)| *before);
        WINDOW_BYTES_MIN + self.acknowledged - before
    }

    /// Creates a ping. The timestamp is never 0, which marks unsolicited pongs.
    pub(super) fn ping(&mut self, now: Instant) -> Ping {
        self.pinged = (now - self.clock).max(Duration::from_nanos(1));
        self.busy_since.get_or_insert(self.pinged);
        Ping {
            incarnation: self.incarnation,
            stamp: self.pinged.as_nanos() as u64,
        }
    }

    /// Marks the stream as idle if all data is acknowledged. Returns whether it did. A ping may still
    /// be in flight: one always is if the round trip exceeds the ping interval.
    pub(super) fn enter_idle(&mut self) -> bool {
        let is_idle = !self.answered.is_zero() && self.acknowledged == self.sent;
        if is_idle {
            self.busy_since = None;
        }
        is_idle
    }

    /// The time of the latest ping and whether it has been answered, or `None` while idle.
    pub(super) fn latest_ping(&self) -> Option<(Instant, bool)> {
        let ping = (self.clock + self.pinged, self.answered == self.pinged);
        self.busy_since.map(|_| ping)
    }

    /// Records a sent frame and attaches a ping if one is due.
    pub(super) fn send(
        &mut self,
        bytes: usize,
        ping: &mut Option<Ping>,
        now: impl Fn() -> Instant,
    ) {
        if self.busy_since.is_none() {
            let now = now();
            self.busy_since = Some(now - self.clock);
            if now >= self.clock + self.pinged + self.ping_interval {
                *ping = Some(self.ping(now));
            }
        }
        self.sent += bytes as u64;
        let marked = self
            .pings
            .back()
            .map_or(self.acknowledged, |pending| pending.sent);
        if ping.is_none() && self.sent - marked < self.size() / PINGS_PER_WINDOW {
            return;
        }
        let ping = ping.get_or_insert_with(|| self.ping(now()));
        if self.pings.len() == PENDING_PINGS_MAX {
            self.pings.pop_back();
        }
        self.pings.push_back(PendingPing {
            at: Duration::from_nanos(ping.stamp),
            sent: self.sent,
            in_flight: self.sent - self.acknowledged,
            is_alone: self.pings.is_empty(),
        });
    }

    /// Records a pong, which also acknowledges earlier pings. Returns the round-trip time and the
    /// sample for [`RoundTrips::longest`](crate::RoundTrips::longest).
    pub(super) fn on_pong(&mut self, stamp: u64, now: Instant) -> (Duration, Duration) {
        let (at, now) = (Duration::from_nanos(stamp), now - self.clock);
        let first = std::mem::replace(&mut self.answered, at) + self.ping_interval;
        // No pings were due while the stream was idle.
        let first = first.max(self.busy_since.unwrap_or(at));
        let waited = now.saturating_sub(first.min(at));
        let was_loaded = self.acknowledge(at, now) >= WINDOW_BYTES_MIN;
        let counted = if was_loaded { waited / 2 } else { waited };
        (now.saturating_sub(at), counted)
    }

    /// Acknowledges everything sent up to `at`. Returns the bytes that were in flight at that time.
    fn acknowledge(&mut self, at: Duration, now: Duration) -> u64 {
        let count = self
            .pings
            .iter()
            .take_while(|pending| pending.at <= at)
            .count();
        let Some(pending) = self.pings.drain(..count).next_back() else {
            return 0;
        };
        let took = now.saturating_sub(pending.at);
        if pending.is_alone || pending.in_flight < WINDOW_BYTES_MIN / 2 || took < self.round_trip {
            self.round_trip = took;
        }
        let span = self.round_trip * 3 / 2 + WINDOW_SLACK;
        let old = self.pongs.partition_point(|(at, _)| *at + span < now);
        self.pongs.drain(..old);
        self.pongs.push_back((now, self.acknowledged));
        self.acknowledged = pending.sent;
        pending.in_flight
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAME: u64 = 64_000;
    const INTERVAL: Duration = Duration::from_millis(100);

    /// Sends `bytes` with a ping that is answered after `takes`.
    fn exchange(
        window: &mut Window,
        bytes: u64,
        at: Duration,
        takes: Duration,
    ) -> (Duration, Duration) {
        let at = window.clock + at;
        let ping = window.ping(at);
        let stamp = ping.stamp;
        window.send(bytes as usize, &mut Some(ping), || at);
        window.on_pong(stamp, at + takes)
    }

    /// Saturates each link, given as (MB/s, round trip in ms), for two periods, idling between
    /// links. Returns the last period's utilisation in percent and its longest round trip.
    fn fill(links: &[(u64, u64)]) -> (u64, u128) {
        let clock = Instant::now();
        let mut window = Window::new(clock, 1, INTERVAL);
        let (mut now, mut free_at) = (Duration::ZERO, Duration::ZERO);
        let mut pongs = VecDeque::new();
        let mut run_period = |(rate, distance): (u64, u64), is_first: bool| {
            if is_first {
                now += Duration::from_secs(1);
                pongs.clear();
                for _ in 0..2 {
                    exchange(&mut window, 0, now, Duration::from_millis(distance));
                    now += Duration::from_secs(1);
                }
            }
            let (end, before, mut longest) = (now + Duration::from_secs(5), window.acknowledged, 0);
            while now < end {
                while window.contains(window.offset_after(0)) {
                    let mut ping = None;
                    now += Duration::from_micros(1);
                    window.send(FRAME as usize, &mut ping, || clock + now);
                    free_at = free_at.max(now) + Duration::from_micros(FRAME / rate);
                    pongs.extend(ping.map(|_| (now, free_at + Duration::from_millis(distance))));
                }
                let (sent, back) = pongs
                    .pop_front()
                    .expect("a full window has a ping in flight");
                now = now.max(back);
                window.acknowledge(sent, now);
                longest = longest.max((now - sent).as_millis());
            }
            ((window.acknowledged - before) / (rate * 50_000), longest)
        };
        links.iter().fold((0, 0), |_, link| {
            run_period(*link, true);
            run_period(*link, false)
        })
    }

    #[test]
    fn latency_counts_from_the_first_due_ping_and_is_halved_under_load() {
        let mut window = Window::new(Instant::now(), 1, INTERVAL);
        let trip = INTERVAL / 2;
        let mut after = |bytes, intervals| exchange(&mut window, bytes, INTERVAL * intervals, trip);
        assert_eq!(after(100, 1), (trip, trip));
        assert_eq!(after(WINDOW_BYTES_MIN, 2), (trip, trip / 2));
        assert_eq!(after(100, 5), (trip, INTERVAL * 2 + trip));
    }

    #[test]
    fn idle_time_is_not_latency_and_the_next_frame_carries_a_ping() {
        let mut window = Window::new(Instant::now(), 1, INTERVAL);
        let (clock, trip) = (window.clock, INTERVAL / 10);
        assert!(!window.enter_idle(), "the round trip is still unknown");
        exchange(&mut window, 100, INTERVAL, trip);
        assert!(window.enter_idle());
        let mut ping = None;
        window.send(100, &mut ping, || clock + INTERVAL * 50);
        assert!(!window.enter_idle());
        let times = window.on_pong(ping.unwrap().stamp, clock + INTERVAL * 50 + trip);
        assert_eq!(times, (trip, trip));
        assert!(window.enter_idle());
        let mut ping = None;
        window.send(100, &mut ping, || clock + INTERVAL * 50 + 2 * trip);
        assert!(ping.is_none(), "the last ping is recent");
        assert!(!window.enter_idle(), "the frame is not acknowledged");
    }

    #[test]
    fn saturates_a_link_with_a_short_queue_after_any_link_change() {
        let links = [(2, 0), (12, 1), (1_000, 0), (10, 150), (100, 80)];
        for (before, link) in links.iter().flat_map(|it| links.map(|link| (*it, link))) {
            let (used, longest) = fill(&[before, link]);
            let is_ok = used >= 90 && longest < u128::from(200 + 2 * link.1);
            assert!(is_ok, "{before:?}, {link:?}: {used}%, {longest} ms");
        }
    }
}
