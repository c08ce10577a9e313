//! Identifies a node's process and probes whether it is alive.

use std::sync::Arc;
use std::time::Duration;

use crate::connecting::Connector;
use crate::limits::KEEPALIVE_INTERVAL;
use crate::messages::{EndOnDrop, Outbox, wire};

/// Time allowed for a node's previous process to respond. Shorter than a restarting node waits for
/// its seeds, so that its first attempt succeeds.
const PROCESS_PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// A node's process, as identified by its hello.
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

    /// Probes the process on a new connection. Existing streams are no evidence: a power loss goes
    /// unnoticed for a while, and messages can arrive after their sender has exited.
    pub(crate) async fn is_alive(
        &self,
        connector: &Connector,
        own: wire::Hello,
        round_trip: Duration,
    ) -> bool {
        let probe = async {
            let mut client = connector
                .connect(&self.address, KEEPALIVE_INTERVAL)
                .await
                .ok()?;
            let outbox = Outbox::new(Arc::default());
            let _end = EndOnDrop(&outbox);
            // Claiming no cluster skips the peer's process check, so it does not probe back.
            outbox.send_hello(wire::Hello { cluster: 0, ..own });
            let mut inbound = client.exchange(outbox.frames()).await.ok()?;
            inbound.message().await.ok()??.hello
        };
        // One round trip each for TCP, TLS and the hello. The estimate is capped because a dying
        // process's last sample can be an outlier.
        let wait = PROCESS_PROBE_TIMEOUT + 3 * round_trip.min(PROCESS_PROBE_TIMEOUT);
        let hello = tokio::time::timeout(wait, probe).await;
        hello.is_ok_and(|hello| hello.is_some_and(|hello| Process::of(&hello) == *self))
    }
}
