//! The writer, its background work and the state that it shares with callers.

mod drainer;
mod erasure;
mod gc;
mod shared;
mod writer;

pub(crate) use erasure::erase;
pub(crate) use shared::{Settings, Shared};
#[cfg(any(test, feature = "testing"))]
pub(crate) use shared::{Waker, run_completions};
#[cfg(any(test, feature = "testing"))]
pub(crate) use writer::NextAction;
pub(crate) use writer::Writer;
