//! Monitors the event loop, disk, network and replicas, moves leadership if needed, and erases
//! deleted data.

mod disk;
mod erasure;
mod links;
mod repair;
mod step_down;

pub(crate) use erasure::erase_periodically;
pub(crate) use links::monitor_links;
pub(crate) use step_down::{StepDownReason, monitor_health, step_down};
