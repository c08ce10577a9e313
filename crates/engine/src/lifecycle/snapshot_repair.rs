//! The RPCs by which a command-log group downloads a replacement for its damaged snapshot before it
//! opens. They need no leader. The safety rules are in `raft/snapshot/replacement.rs`.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use raft_kv_journal::{GroupLog, JournalError};
use tokio::time::{Instant, sleep, timeout};

use crate::error::{EngineError, damaged, io_error};
use crate::network::{Member, method};
use crate::node::{Download, Shared};
use crate::raft::snapshot::replacement::{replace, snapshot_end, stored_members};
use crate::world::{blocking, spawn};

/// How long opening a group looks for an intact snapshot. The other members may be starting too.
const SOURCE_WAIT: Duration = Duration::from_secs(10);

/// Delay before the members are asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Timeout of a request for an offer.
const OFFER_WAIT: Duration = Duration::from_secs(2);

/// Timeout of a request for a piece.
const PIECE_WAIT: Duration = Duration::from_secs(20);

/// The first byte of a response.
mod status {
    /// The requested data follows.
    pub(super) const DATA: u8 = 0;
    /// There is no recent enough snapshot yet.
    pub(super) const PENDING: u8 = 1;
    /// This member's snapshot needs a repair too.
    pub(super) const DAMAGED: u8 = 2;
    /// All pieces have been sent.
    pub(super) const END: u8 = 3;
}

/// Repairs a closed group's snapshot if it was damaged at startup. The caller holds the group's
/// lock. Without an intact source it fails, and leaves the stored data unchanged.
pub(super) async fn repair_snapshot(
    shared: &Shared,
    group: u32,
    log: &GroupLog,
) -> Result<(), EngineError> {
    let Some(damage) = shared.repairs.damaged.lock().get(&group).cloned() else {
        return Ok(());
    };
    // A replica that was deleted and added again has no snapshot.
    if let Some(end) = snapshot_end(log).map_err(damaged)? {
        let Some(node) = fetch(shared, group, log, end.index).await? else {
            return Err(EngineError::DataCorrupted(format!(
                "{damage}, and no other replica supplied an intact snapshot: keep this directory \
                 and start the other nodes, or see \"Damaged data\" in docs/operations/recovery.md"
            )));
        };
        tracing::warn!(
            group,
            node,
            error = damage,
            "replaced a damaged snapshot with another replica's; check this node's disk"
        );
    }
    shared.repairs.damaged.lock().remove(&group);
    Ok(())
}

/// Stores some member's snapshot that covers `index`, and returns that member's id.
async fn fetch(
    shared: &Shared,
    group: u32,
    log: &GroupLog,
    index: u64,
) -> Result<Option<u64>, EngineError> {
    let reader = log.clone();
    let members = blocking(move || stored_members(&reader)).await;
    let mut members = members.map_err(|_| EngineError::Closed)?.map_err(damaged)?;
    members.retain(|it| it.node != shared.identity.node && !shared.lost.contains(it.node));
    let deadline = Instant::now() + SOURCE_WAIT;
    loop {
        shared.check_open()?;
        let mut offers = FuturesUnordered::new();
        for member in &members {
            offers.push(async move {
                let body = request(group, &[index]);
                (
                    member,
                    call(shared, member, method::SNAPSHOT_OFFER, body, OFFER_WAIT).await,
                )
            });
        }
        let mut damaged_members = 0;
        while let Some((member, offer)) = offers.next().await {
            let downloaded = match offer {
                Ok((status::DATA, offer)) => download(shared, member, group, log, offer).await,
                other => {
                    damaged_members += usize::from(matches!(other, Ok((status::DAMAGED, _))));
                    continue;
                }
            };
            let Err(error) = downloaded else {
                return Ok(Some(member.node));
            };
            match error.downcast::<JournalError>() {
                Ok(local) => return Err(local.into()),
                Err(error) => tracing::info!(group, %error, "could not download a snapshot"),
            }
        }
        if damaged_members == members.len() || Instant::now() >= deadline {
            return Ok(None);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn download(
    shared: &Shared,
    source: &Member,
    group: u32,
    log: &GroupLog,
    mut offer: Bytes,
) -> io::Result<()> {
    let number = offer.try_get_u64_le().map_err(io::Error::other)?;
    let owner = log.clone();
    let mut writer = blocking(move || owner.begin_snapshot())
        .await?
        .map_err(io_error)?;
    let mut position = 0;
    loop {
        shared.check_open().map_err(io::Error::other)?;
        let body = request(group, &[number, position]);
        match call(shared, source, method::SNAPSHOT_PIECE, body, PIECE_WAIT).await? {
            (status::DATA, piece) => {
                let written = blocking(move || writer.write(&piece).map(|()| writer));
                writer = written.await?.map_err(io_error)?;
            }
            (status::END, _) => return replace(log, writer, offer).await,
            _ => return Err(io::Error::other("unexpected response")),
        }
        position += 1;
    }
}

fn request(group: u32, numbers: &[u64]) -> Bytes {
    let mut body = group.to_le_bytes().to_vec();
    for number in numbers {
        body.put_u64_le(*number);
    }
    body.into()
}

/// Returns the response's status and data.
async fn call(
    shared: &Shared,
    member: &Member,
    method: u32,
    body: Bytes,
    wait: Duration,
) -> io::Result<(u8, Bytes)> {
    let response = timeout(wait, shared.links.call(member, method, body)).await?;
    let mut response = response.map_err(io::Error::other)?;
    Ok((response.try_get_u8().map_err(io::Error::other)?, response))
}

/// Opens the local snapshot for node `from` if it covers `index`, or else starts writing one that
/// does. The group need not be open.
pub(crate) async fn offer_snapshot(
    shared: &Shared,
    from: u64,
    group: u32,
    index: u64,
) -> Result<Bytes, EngineError> {
    if shared.repairs.damaged.lock().contains_key(&group) {
        return Ok(vec![status::DAMAGED].into());
    }
    let log = shared.log(group);
    let end = snapshot_end(&log).map_err(damaged)?;
    if end.is_none_or(|end| end.index < index) {
        if let Some(open) = shared.find(group)
            && open.replica.applied_index.load(Ordering::SeqCst) >= index
            && open.replica.snapshots.backoff.active_until().is_none()
        {
            shared.proposer.request_snapshot(&open);
        }
        return Ok(vec![status::PENDING].into());
    }
    let stored = read_or_scrub(shared, group, move || log.read_snapshot()).await?;
    // Only native shards have several layers.
    let stored = stored.filter(|it| it.layers.len() == 1);
    let mut stored = stored.ok_or(EngineError::NoSuchGroup(group))?;
    let number = stored.info.number;
    let download = Download {
        reader: stored.layers.remove(0),
        number,
        next_piece: 0,
        used_at: Instant::now(),
    };
    shared
        .repairs
        .downloads
        .lock()
        .insert((from, group), download);
    Ok([
        &[status::DATA][..],
        &number.to_le_bytes(),
        &stored.info.meta,
    ]
    .concat()
    .into())
}

/// Reads the next piece of an offered snapshot. A request out of sequence ends the download.
pub(crate) async fn read_snapshot_piece(
    shared: &Shared,
    from: u64,
    group: u32,
    number: u64,
    position: u64,
) -> Result<Bytes, EngineError> {
    let download = shared.repairs.downloads.lock().remove(&(from, group));
    let download = download.filter(|it| it.number == number && it.next_piece == position);
    let mut download = download.ok_or(EngineError::NoSuchSnapshot { group, number })?;
    let read = move || Ok(download.reader.next()?.map(|piece| (piece, download)));
    let Some((piece, mut download)) = read_or_scrub(shared, group, read).await? else {
        return Ok(vec![status::END].into());
    };
    download.next_piece += 1;
    download.used_at = Instant::now();
    shared
        .repairs
        .downloads
        .lock()
        .insert((from, group), download);
    Ok([&[status::DATA][..], &piece].concat().into())
}

/// After a failed read, a scrub makes a running replica rewrite its snapshot from memory.
async fn read_or_scrub<T: Send + 'static>(
    shared: &Shared,
    group: u32,
    read: impl FnOnce() -> Result<T, JournalError> + Send + 'static,
) -> Result<T, EngineError> {
    let result = blocking(read).await.map_err(|_| EngineError::Closed)?;
    if result.is_err()
        && let Some(open) = shared.find(group)
    {
        spawn(async move { drop(open.replica.scrub_all().await) });
    }
    Ok(result?)
}
