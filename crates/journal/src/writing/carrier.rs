//! The thread that takes rounds from where they were written to where they stay, so that nobody
//! who writes waits for that.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use super::shared::Shared;
use crate::error::JournalError;

/// See the module. The thread ends by itself once this is dropped; nothing waits for it, since it
/// may be what closes the journal.
pub(crate) struct Carrier(Sender<bool>);

impl Carrier {
    /// Starts the thread.
    #[expect(clippy::disallowed_methods, reason = "a thread of the journal")]
    pub(crate) fn start(shared: Arc<Shared>) -> Result<Carrier, JournalError> {
        let (requests, requested) = channel();
        let log = tracing::dispatcher::get_default(tracing::Dispatch::clone);
        std::thread::Builder::new()
            .name("raft-kv-carrier".into())
            .spawn(move || tracing::dispatcher::with_default(&log, || run(&shared, &requested)))
            .map_err(|error| {
                JournalError::io("starting the thread that carries rounds home", &error)
            })?;
        Ok(Carrier(requests))
    }

    /// Has the store carry home what has to go soon, or everything.
    pub(crate) fn carry_home(&self, everything: bool) {
        // Nobody listens after a failure, which is final.
        let _ = self.0.send(everything);
    }
}

fn run(shared: &Shared, requested: &Receiver<bool>) {
    let work = AssertUnwindSafe(|| work(shared, requested));
    match catch_unwind(work) {
        Ok(Ok(()) | Err(JournalError::Closed)) => {}
        Ok(Err(error)) => shared.fail(&error),
        Err(_) => shared.fail(&JournalError::failed(
            "the thread that carries rounds home panicked",
        )),
    }
}

fn work(shared: &Shared, requested: &Receiver<bool>) -> Result<(), JournalError> {
    while let Ok(mut everything) = requested.recv() {
        let mut more = true;
        while more {
            // The last word counts: there is no time for everything once rounds come again.
            everything = requested.try_iter().last().unwrap_or(everything);
            more = shared.with_store(|store| store.carry_home(everything))?;
        }
    }
    Ok(())
}
