//! A process of a node: which one it is, and whether it still runs.

use std::sync::Arc;
use std::time::Duration;

use crate::connecting::Dialing;
use crate::limits::FORMER_PROCESS_WAIT;
use crate::messages::{Outbox, wire};

/// A process of a node, as it introduced itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub incarnation: u64,
    instance: u64,
    pub address: Arc<str>,
}

impl Process {
    pub(crate) fn of(hello: &wire::Hello) -> Self {
        Self {
            incarnation: hello.incarnation,
            instance: hello.instance,
            address: hello.address.as_str().into(),
        }
    }

    /// Whether it still answers. Its present streams cannot tell: nobody hears at once that a machine
    /// lost its power, and what a process sent last may arrive after its end.
    pub(crate) async fn still_runs(
        &self,
        dialing: &Dialing,
        own: wire::Hello,
        round_trip: Duration,
    ) -> bool {
        let asking = async {
            let mut client = dialing.connect(&self.address).await.ok()?;
            let outbox = Outbox::new(Arc::default());
            // As one without a cluster it is not judged by which process it is, so it is not asked back.
            outbox.say(wire::Hello { cluster: 0, ..own });
            let mut inbound = client.exchange(outbox.frames()).await.ok()?;
            inbound.message().await.ok()??.hello
        };
        // One each for TCP, TLS and the hello. The last one of a process that ended may have been far longer than others.
        let wait = FORMER_PROCESS_WAIT + 3 * round_trip.min(FORMER_PROCESS_WAIT);
        let hello = tokio::time::timeout(wait, asking).await;
        hello.is_ok_and(|hello| hello.is_some_and(|hello| Process::of(&hello) == *self))
    }
}
