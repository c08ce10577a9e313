//! How much of a stream is on its way, and how much keeps its line busy without making others wait.
//!
//! HTTP/2 and the kernel take megabytes, which are seconds on a thin line. So frames carry pings, whose answers tell what
//! has arrived, whatever disk and host do with it. Enough is what has arrived within one and a half round trips and a little more:
//! that grows with each of them until the line is full. That the way has become longer is only seen at the next pause.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::wire::Ping;
use crate::limits::{WINDOW_BYTES_MIN, WINDOW_MARKS, WINDOW_MARKS_MAX, WINDOW_SLACK};

/// A ping without an answer.
struct Mark {
    at: Duration,
    sent: u64,
    /// The bytes that were on their way with it.
    behind: u64,
    /// No other one was.
    is_alone: bool,
}

/// See the module. Places in the stream are in bytes from its beginning.
pub(crate) struct Window {
    /// What stamps count from.
    clock: Instant,
    incarnation: u64,
    ping_interval: Duration,
    /// The stamp that came back last.
    answered: Duration,
    sent: u64,
    arrived: u64,
    /// That of the empty line.
    round_trip: Duration,
    marks: VecDeque<Mark>,
    /// When the latest answers came, and what had arrived before each.
    answers: VecDeque<(Duration, u64)>,
}

impl Window {
    pub(crate) fn new(clock: Instant, incarnation: u64, ping_interval: Duration) -> Self {
        Self {
            clock,
            incarnation,
            ping_interval,
            answered: Duration::ZERO,
            sent: 0,
            arrived: 0,
            round_trip: Duration::MAX,
            marks: VecDeque::new(),
            answers: VecDeque::new(),
        }
    }

    /// The place behind so many bytes that have yet to leave.
    pub(super) fn behind(&self, bytes: usize) -> u64 {
        self.sent + bytes as u64
    }

    /// Whether more may follow a place.
    pub(super) fn reaches(&self, place: u64) -> bool {
        place < self.arrived + self.size()
    }

    fn size(&self) -> u64 {
        let before = self.answers.front().map_or(0, |(_, before)| *before);
        WINDOW_BYTES_MIN + self.arrived - before
    }

    /// Its stamp is never 0, which answers have that nobody asked for.
    pub(super) fn ping(&self, now: Instant) -> Ping {
        Ping {
            incarnation: self.incarnation,
            stamp: ((now - self.clock).as_nanos() as u64).max(1),
        }
    }

    /// A frame leaves with so many bytes. It is given a ping if one is due.
    pub(super) fn send(
        &mut self,
        bytes: usize,
        ping: &mut Option<Ping>,
        now: impl Fn() -> Instant,
    ) {
        self.sent += bytes as u64;
        let marked = self.marks.back().map_or(self.arrived, |mark| mark.sent);
        if ping.is_none() && self.sent - marked < self.size() / WINDOW_MARKS {
            return;
        }
        let ping = ping.get_or_insert_with(|| self.ping(now()));
        if self.marks.len() == WINDOW_MARKS_MAX {
            self.marks.pop_back();
        }
        self.marks.push_back(Mark {
            at: Duration::from_nanos(ping.stamp),
            sent: self.sent,
            behind: self.sent - self.arrived,
            is_alone: self.marks.is_empty(),
        });
    }

    /// A ping was answered, and with it the earlier ones: its round trip, and what counts as
    /// [`RoundTrips::longest`](crate::RoundTrips::longest).
    pub(super) fn answer(&mut self, stamp: u64, now: Instant) -> (Duration, Duration) {
        let (at, now) = (Duration::from_nanos(stamp), now - self.clock);
        let first = std::mem::replace(&mut self.answered, at) + self.ping_interval;
        let waited = now.saturating_sub(first.min(at));
        let was_behind = self.arrive(at, now) >= WINDOW_BYTES_MIN;
        let counted = if was_behind { waited / 2 } else { waited };
        (now.saturating_sub(at), counted)
    }

    /// What was sent up to a time has arrived. How many bytes were on their way then.
    fn arrive(&mut self, at: Duration, now: Duration) -> u64 {
        let count = self.marks.iter().take_while(|mark| mark.at <= at).count();
        let Some(mark) = self.marks.drain(..count).next_back() else {
            return 0;
        };
        let took = now.saturating_sub(mark.at);
        if mark.is_alone || mark.behind < WINDOW_BYTES_MIN / 2 || took < self.round_trip {
            self.round_trip = took;
        }
        let span = self.round_trip * 3 / 2 + WINDOW_SLACK;
        let old = self.answers.partition_point(|(at, _)| *at + span < now);
        self.answers.drain(..old);
        self.answers.push_back((now, self.arrived));
        self.arrived = mark.sent;
        mark.behind
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAME: u64 = 64_000;
    const INTERVAL: Duration = Duration::from_millis(100);

    /// Sends so many bytes with a ping, which is answered after so long.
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
        window.answer(stamp, at + takes)
    }

    /// Sends all that it may for two stretches on each line, of so many megabytes a second and milliseconds of round trip, with
    /// a pause before the next. Of the last stretch: how many percent of the line were used, and the longest round trip.
    fn fill(lines: &[(u64, u64)]) -> (u64, u128) {
        let clock = Instant::now();
        let mut window = Window::new(clock, 1, INTERVAL);
        let (mut now, mut free_at) = (Duration::ZERO, Duration::ZERO);
        let mut answers = VecDeque::new();
        let mut stretch = |(rate, distance): (u64, u64), is_first: bool| {
            if is_first {
                now += Duration::from_secs(1);
                answers.clear();
                for _ in 0..2 {
                    exchange(&mut window, 0, now, Duration::from_millis(distance));
                    now += Duration::from_secs(1);
                }
            }
            let (end, before, mut longest) = (now + Duration::from_secs(5), window.arrived, 0);
            while now < end {
                while window.reaches(window.behind(0)) {
                    let mut ping = None;
                    now += Duration::from_micros(1);
                    window.send(FRAME as usize, &mut ping, || clock + now);
                    free_at = free_at.max(now) + Duration::from_micros(FRAME / rate);
                    answers.extend(ping.map(|_| (now, free_at + Duration::from_millis(distance))));
                }
                let (sent, back) = answers.pop_front().expect("it waits for no answer");
                now = now.max(back);
                window.arrive(sent, now);
                longest = longest.max((now - sent).as_millis());
            }
            ((window.arrived - before) / (rate * 50_000), longest)
        };
        lines.iter().fold((0, 0), |_, line| {
            stretch(*line, true);
            stretch(*line, false)
        })
    }

    #[test]
    fn a_wait_counts_from_the_first_ping_that_was_due_and_half_behind_much() {
        let mut window = Window::new(Instant::now(), 1, INTERVAL);
        let trip = INTERVAL / 2;
        let mut after = |bytes, intervals| exchange(&mut window, bytes, INTERVAL * intervals, trip);
        assert_eq!(after(100, 1), (trip, trip));
        assert_eq!(after(WINDOW_BYTES_MIN, 2), (trip, trip / 2));
        assert_eq!(after(100, 5), (trip, INTERVAL * 2 + trip));
    }

    #[test]
    fn a_line_is_kept_busy_with_a_short_queue_whatever_it_was_before() {
        let lines = [(2, 0), (12, 1), (1_000, 0), (10, 150), (100, 80)];
        for (before, line) in lines.iter().flat_map(|it| lines.map(|line| (*it, line))) {
            let (used, longest) = fill(&[before, line]);
            let is_well = used >= 90 && longest < u128::from(200 + 2 * line.1);
            assert!(is_well, "{before:?}, {line:?}: {used}%, {longest} ms");
        }
    }
}
