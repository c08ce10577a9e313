//! A process's way to the others, as its engine wants it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Either, select};
use futures::{FutureExt, StreamExt};
use raft_kv_engine::network::{
    Answer, IncomingPieces, Member, PeerError, Peers, Pieces, Request, Response,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout_at};

use crate::held::Held;
use crate::network::{Place, Sent};
use crate::process::{Directory, Process, Way, Work};

/// How long an answer is waited for, as with the real transport.
const REQUEST_WAIT: Duration = Duration::from_secs(5);
const CALL_WAIT: Duration = Duration::from_secs(15);

/// How long it takes until a broken stream is noticed whose other end says so.
const BREAK_WAIT: Duration = Duration::from_millis(10);

/// How often it is looked whether the other end lives, and how often in vain before the stream is
/// broken, as with the real transport.
const PING_INTERVAL: Duration = Duration::from_millis(200);
const PINGS_UNANSWERED_MAX: u32 = 5;
const SILENCE: Duration = Duration::from_secs(1);

/// Bytes of a snapshot that travel together; cut otherwise than the sender's host did.
const PART_BYTES: usize = 700;

/// How long a part of a snapshot holds up the next.
const PART_INTERVAL: Duration = Duration::from_millis(1);

impl Way {
    fn answer<T: Send + 'static>(&self, to: Place, asker: Held<oneshot::Sender<T>>, answer: T) {
        if let Some(asker) = asker.take() {
            self.send(to, Box::new(move |_| drop(asker.send(answer))));
        }
    }

    /// Ends once a place has been silent for so long that the stream to it counts as broken.
    async fn silent(&self, to: Place) {
        let mut unanswered = 0;
        while unanswered < PINGS_UNANSWERED_MAX {
            sleep(PING_INTERVAL).await;
            let answers = self.network.lock().answers(self.place, to);
            unanswered = if answers { 0 } else { unanswered + 1 };
        }
    }

    async fn answered<T>(
        self,
        to: Place,
        sent: Sent,
        answer: oneshot::Receiver<T>,
        wait: Duration,
    ) -> Result<T, PeerError> {
        let end = Instant::now() + wait;
        let lost = |what: &str| PeerError::Unreachable(what.into());
        match sent {
            Sent::UnderWay => {}
            Sent::Refused => return Err(PeerError::NotSent("nothing listens there".into())),
            Sent::Broken => {
                sleep(BREAK_WAIT).await;
                return Err(lost("the stream broke"));
            }
            Sent::Lost => {
                sleep(SILENCE).await;
                return Err(lost("no answer"));
            }
        }
        let answer = std::pin::pin!(timeout_at(end, answer));
        match select(answer, std::pin::pin!(self.silent(to))).await {
            Either::Left((Ok(Ok(answer)), _)) => Ok(answer),
            Either::Left((Ok(Err(_)), _)) => {
                if !self.network.lock().chance(0.5) {
                    sleep(SILENCE).await;
                }
                Err(lost("the stream broke"))
            }
            Either::Left((Err(_), _)) | Either::Right(_) => Err(lost("no answer")),
        }
    }
}

/// Polls an answer once, in the order of arrival, and leaves the rest to a task.
fn take<T: Send + 'static>(
    answer: impl Future<Output = T> + Send + 'static,
    then: impl FnOnce(T) + Send + 'static,
) {
    let mut answer = answer.boxed();
    match answer.as_mut().now_or_never() {
        Some(value) => then(value),
        None => drop(tokio::spawn(async move { then(answer.await) })),
    }
}

fn request_work(
    from: (Place, u64),
    group: u32,
    request: Request,
    answer: Option<oneshot::Sender<Response>>,
) -> Work {
    Box::new(move |process| {
        process.note(format_args!("request of {} to group {group}", from.0));
        let way = process.way.clone();
        let answer = answer.map(|answer| way.holdings.hold(answer));
        let delivered = process.engine.deliver(from.1, group, request);
        take(delivered, move |response| {
            if let Some(answer) = answer {
                way.answer(from.0, answer, response);
            }
        });
    })
}

/// Says who sends: engines know nodes by their ids.
pub struct Link {
    pub way: Way,
    pub node: u64,
    pub directory: Directory,
}

impl Link {
    /// The places of members are their addresses. Where another node is now, nothing listens for one
    /// whose disk was lost. As with the real transport, one without an address is where it was heard.
    fn place_of(&self, member: &Member) -> Place {
        let directory = self.directory.lock();
        let mut there = directory.iter().filter(|(_, node)| **node == member.node);
        let place = there
            .find(|(place, _)| member.address.is_empty() || member.address.parse() == Ok(**place));
        place.map_or(Place::MAX, |(place, _)| *place)
    }
}

impl Peers for Link {
    fn request(&self, node: &Member, group: u32, request: Request) -> Answer<Response> {
        let (sender, receiver) = oneshot::channel();
        let (to, from) = (self.place_of(node), (self.way.place, self.node));
        let twice = self.way.network.lock().comes_twice();
        let again = twice.then(|| request_work(from, group, request.clone(), None));
        let sent = self
            .way
            .send(to, request_work(from, group, request, Some(sender)));
        if let (Some(again), Sent::UnderWay) = (again, sent) {
            self.way.send(to, again);
        }
        self.way
            .clone()
            .answered(to, sent, receiver, REQUEST_WAIT)
            .boxed()
    }

    fn snapshot(&self, node: &Member, header: Bytes, pieces: Pieces) -> Answer<Bytes> {
        let (to, from) = (self.place_of(node), (self.way.place, self.node));
        let way = self.way.clone();
        let (answer, answered) = oneshot::channel();
        let (start, started) = oneshot::channel();
        let work: Work = Box::new(move |process| {
            let (sender, parts) = mpsc::unbounded_channel();
            let back = process.way.clone();
            let answer = back.holdings.hold(answer);
            let incoming = Incoming {
                back: back.clone(),
                from: from.0,
                start: Some((back.holdings.hold(start), sender)),
                parts,
                next: 0,
            };
            process.note(format_args!("snapshot of {}", from.0));
            let engine = process.engine.clone();
            tokio::spawn(async move {
                let taken = engine.deliver_snapshot(from.1, header, incoming).await;
                back.answer(from.0, answer, taken);
            });
        });
        async move {
            let sent = way.send(to, work);
            let started = way.clone().answered(to, sent, started, REQUEST_WAIT);
            let (offset, parts) = started.await?;
            feed(&way, to, pieces(offset), parts).await?;
            let taken = way
                .answered(to, Sent::UnderWay, answered, CALL_WAIT)
                .await?;
            taken.map_err(PeerError::Refused)
        }
        .boxed()
    }

    fn call(&self, node: &Member, method: u32, body: Bytes) -> Answer<Bytes> {
        let (sender, receiver) = oneshot::channel();
        let (to, from) = (self.place_of(node), (self.way.place, self.node));
        let work: Work = Box::new(move |process: &Arc<Process>| {
            process.note(format_args!("call {method} of {}", from.0));
            let way = process.way.clone();
            let engine = process.engine.clone();
            let answered = async move {
                let answered = engine.answer_call(from.1, method, body).await;
                answered.map_err(|error| PeerError::Refused(error.to_string()))
            };
            let asker = way.holdings.hold(sender);
            take(answered, move |answer| way.answer(from.0, asker, answer));
        });
        let sent = self.way.send(to, work);
        let answer = self.way.clone().answered(to, sent, receiver, CALL_WAIT);
        async move { answer.await? }.boxed()
    }
}

enum Part {
    Bytes(u64, Bytes),
    End(u64),
}

type Parts = mpsc::UnboundedSender<Part>;

/// Sends the parts of a snapshot, one after the other.
async fn feed(
    way: &Way,
    to: Place,
    mut pieces: futures::stream::BoxStream<'static, io::Result<Bytes>>,
    parts: Parts,
) -> Result<(), PeerError> {
    let mut number = 0;
    let broken = || PeerError::Unreachable("the stream broke".into());
    let weak = parts.downgrade();
    let _held = way.holdings.hold(parts);
    let send = |part| {
        let parts = weak.upgrade().ok_or_else(broken)?;
        let sent = way.send(to, Box::new(move |_| drop(parts.send(part))));
        if sent == Sent::UnderWay {
            Ok(())
        } else {
            Err(broken())
        }
    };
    while let Some(piece) = pieces.next().await {
        let mut rest = piece.map_err(|error| PeerError::Unreachable(error.to_string()))?;
        while !rest.is_empty() {
            send(Part::Bytes(
                number,
                rest.split_to(rest.len().min(PART_BYTES)),
            ))?;
            number += 1;
            sleep(PART_INTERVAL).await;
        }
    }
    send(Part::End(number))
}

/// Tells the sender of a snapshot from which byte on it is wanted, and where to.
type Start = Held<oneshot::Sender<(u64, Parts)>>;

/// A snapshot that comes in.
struct Incoming {
    back: Way,
    from: Place,
    start: Option<(Start, Parts)>,
    parts: mpsc::UnboundedReceiver<Part>,
    next: u64,
}

impl IncomingPieces for Incoming {
    fn start_at(&mut self, offset: u64) {
        if let Some((start, parts)) = self.start.take() {
            self.back.answer(self.from, start, (offset, parts));
        }
    }

    fn next(&mut self) -> BoxFuture<'_, Option<io::Result<Bytes>>> {
        async {
            match self.parts.recv().await {
                Some(Part::Bytes(number, bytes)) if number == self.next => {
                    self.next += 1;
                    Some(Ok(bytes))
                }
                Some(Part::End(number)) if number == self.next => None,
                _ => Some(Err(io::Error::other("the stream broke"))),
            }
        }
        .boxed()
    }
}
