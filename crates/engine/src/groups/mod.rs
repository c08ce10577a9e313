//! Open groups, their command queues, heartbeats and quiescence.

mod client_holder;
mod destination;

mod group;
mod leader_liveness;
mod lease_renewal;
mod puts;
mod queue;
mod quiescence;
mod remote_group;
mod timer;

pub(crate) use client_holder::ClientHolder;
pub(crate) use destination::Destination;
pub(crate) use group::{Endpoint, Group, HostEntry};
pub(crate) use leader_liveness::LivenessTable;
pub(crate) use lease_renewal::LeaseRenewer;
pub(crate) use puts::Puts;
pub(crate) use queue::{CommandQueue, Intake};
pub(crate) use quiescence::{Quiescer, wake_group};
pub(crate) use remote_group::RemoteGroup;
pub(crate) use timer::Timer;
