//! The tests that call the engine as a host does. One program for all of them: compiling each
//! by itself takes minutes.

mod behind;
mod commands;
mod forgetting;
mod groups;
mod hostile;
mod leases;
mod listening;
mod membership;
mod order;
mod recovery;
mod removal;
mod replication;
mod sleeping;
mod snapshots;
mod storage;
mod support;
