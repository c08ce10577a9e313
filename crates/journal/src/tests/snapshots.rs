//! The current snapshot is intact or reported as corrupt, and obsolete files are deleted.

use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::{durable, in_folder, on};
use crate::{Durability, GroupLog, Journal, JournalError, SimulatedDisk, SnapshotInfo};

fn write(log: &GroupLog, pieces: &[&[u8]], meta: &'static str) -> Result<(), JournalError> {
    let mut writer = log.begin_snapshot()?;
    pieces.iter().try_for_each(|piece| writer.write(piece))?;
    durable(|done| writer.finish(Bytes::from(meta), done))
}

fn read(log: &GroupLog) -> Result<Vec<Bytes>, JournalError> {
    let mut pieces = Vec::new();
    for mut reader in log.read_snapshot()?.expect("a snapshot exists").layers {
        while let Some(piece) = reader.next()? {
            pieces.push(piece);
        }
    }
    Ok(pieces)
}

fn files(folder: &tempfile::TempDir) -> Vec<PathBuf> {
    let files = std::fs::read_dir(folder.path().join("data/snapshots")).unwrap();
    files.map(|file| file.unwrap().path()).collect()
}

#[test]
fn only_the_current_snapshot_is_kept() {
    let folder = tempfile::tempdir().unwrap();
    let journal = Journal::open(in_folder(&folder)).unwrap();
    let log = journal.group(1);
    assert!(log.read_snapshot().unwrap().is_none());
    write(&log, &[b"a", b"", b"bc"], "first").unwrap();
    let mut of_first = log.read_snapshot().unwrap().unwrap().layers.remove(0);
    assert_eq!(of_first.next().unwrap().unwrap(), "a");
    let mut unfinished = log.begin_snapshot().unwrap();
    unfinished.write(b"never").unwrap();
    write(&log, &[b"d"], "second").unwrap();
    assert_eq!(read(&log).unwrap(), ["d"]);
    assert_eq!(of_first.next().unwrap().unwrap(), "");
    assert_eq!(of_first.next().unwrap().unwrap(), "bc");
    assert_eq!(of_first.next().unwrap(), None);
    drop((of_first, unfinished));
    let other = journal.group(2);
    write(&other, &[b"e"], "other").unwrap();
    assert_eq!(other.state().snapshot.unwrap().meta, "other");
    durable(|done| other.remove(done)).unwrap();
    // The snapshot finished last becomes current, regardless of when it was started.
    let mut slow = log.begin_snapshot().unwrap();
    slow.write(b"f").unwrap();
    write(&log, &[b"e"], "third").unwrap();
    durable(|done| slow.finish(Bytes::from("slow"), done)).unwrap();
    assert_eq!(log.state().snapshot.unwrap().meta, "slow");
    journal.close().unwrap();
    assert_eq!(files(&folder).len(), 1, "{:?}", files(&folder));
    std::fs::write(
        folder.path().join("data/snapshots/1-9.snapshot.writing"),
        "x",
    )
    .unwrap();
    let journal = Journal::open(in_folder(&folder)).unwrap();
    assert_eq!(files(&folder).len(), 1);
    assert_eq!(read(&journal.group(1)).unwrap(), ["f"]);
    assert!(journal.group(1).begin_snapshot().unwrap().number() > 3);
}

fn is_damaged<T>(result: Result<T, JournalError>) -> bool {
    matches!(result, Err(JournalError::Corrupted { .. }))
}

fn found_damaged(folder: &tempfile::TempDir) -> bool {
    match Journal::open(in_folder(folder)) {
        Ok(journal) => is_damaged(read(&journal.group(1))),
        Err(error) => is_damaged::<()>(Err(error)),
    }
}

fn with_snapshot() -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let journal = Journal::open(in_folder(&folder)).unwrap();
    write(&journal.group(1), &[b"one piece", b"", b"another"], "meta").unwrap();
    journal.close().unwrap();
    let path = files(&folder).remove(0);
    (folder, path)
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = std::fs::read(path).unwrap();
    change(&mut bytes);
    std::fs::write(path, bytes).unwrap();
}

#[test]
fn every_damaged_byte_of_a_snapshot_is_found() {
    let (folder, path) = with_snapshot();
    let length = std::fs::metadata(&path).unwrap().len() as usize;
    for byte in 0..length {
        change(&path, |bytes| bytes[byte] ^= 0x10);
        assert!(found_damaged(&folder), "byte {byte} of {length}");
        change(&path, |bytes| bytes[byte] ^= 0x10);
    }
    assert!(!found_damaged(&folder));
}

#[test]
fn a_cut_longer_or_missing_snapshot_fails_to_open_while_the_journal_opens() {
    let (folder, path) = with_snapshot();
    let open_snapshot = || {
        let journal = Journal::open(in_folder(&folder)).unwrap();
        assert_eq!(journal.group(1).state().snapshot.unwrap().meta, "meta");
        journal.group(1).read_snapshot()
    };
    let whole = std::fs::read(&path).unwrap();
    for length in [0, 10, whole.len() / 2, whole.len() - 1] {
        change(&path, |bytes| bytes.truncate(length));
        assert!(is_damaged(open_snapshot()), "cut to {length}");
        std::fs::write(&path, &whole).unwrap();
    }
    change(&path, |bytes| bytes.extend_from_slice(b"more"));
    assert!(is_damaged(open_snapshot()));
    let leftover = path.with_file_name("1-9.snapshot");
    std::fs::rename(&path, &leftover).unwrap();
    assert!(is_damaged(open_snapshot()));
    assert!(leftover.exists());
}

#[test]
fn an_old_snapshot_is_kept_until_its_replacement_is_durable() {
    let disk = SimulatedDisk::new();
    let mut options = on(&disk);
    options.durability = Durability::Buffered;
    let journal = Journal::open(options.clone()).unwrap();
    write(&journal.group(1), &[b"old"], "old").unwrap();
    journal.close().unwrap();
    let journal = Journal::open(options.clone()).unwrap();
    write(&journal.group(1), &[b"new"], "new").unwrap();
    disk.crash(0, 0);
    drop(journal);
    let journal = Journal::open(options).unwrap();
    let log = journal.group(1);
    assert_eq!(read(&log).unwrap(), [log.state().snapshot.unwrap().meta]);
}

#[test]
fn writers_of_a_closed_journal_do_not_affect_its_successor() {
    let folder = tempfile::tempdir().unwrap();
    for options in [in_folder(&folder), on(&SimulatedDisk::new())] {
        let closed = Journal::open(options.clone()).unwrap();
        let begin = || closed.group(1).begin_snapshot().unwrap();
        let (dropped_early, dropped, finished) = (begin(), begin(), begin());
        closed.close().unwrap();
        let journal = Journal::open(options.clone()).unwrap();
        let log = journal.group(1);
        let mut writer = log.begin_snapshot().unwrap();
        assert_eq!(writer.number(), dropped_early.number());
        drop(dropped_early);
        writer.write(b"first").unwrap();
        durable(|done| writer.finish(Bytes::from("first"), done)).unwrap();
        write(&log, &[b"second"], "second").unwrap();
        drop(dropped);
        assert_eq!(read(&log).unwrap(), ["second"]);
        write(&log, &[b"third"], "third").unwrap();
        finished.write_index(b"late");
        let index = log
            .read_snapshot()
            .unwrap()
            .unwrap()
            .layers
            .remove(0)
            .index();
        assert_eq!(index, None, "of another snapshot");
        let late = durable(|done| finished.finish(Bytes::from("late"), done));
        assert!(matches!(late, Err(JournalError::Closed)), "{late:?}");
        journal.close().unwrap();
        let journal = Journal::open(options).unwrap();
        assert_eq!(read(&journal.group(1)).unwrap(), ["third"]);
    }
}

fn write_layer(
    log: &GroupLog,
    below: &SnapshotInfo,
    piece: &'static str,
) -> Result<(), JournalError> {
    let mut writer = log.begin_snapshot()?;
    writer.set_base(below);
    writer.write(piece.as_bytes())?;
    durable(|done| writer.finish(Bytes::from(piece), done))
}

/// Gives a group a snapshot of three layers.
fn layered(log: &GroupLog) {
    write(log, &[b"a"], "a").unwrap();
    for piece in ["b", "c"] {
        write_layer(log, &log.state().snapshot.unwrap(), piece).unwrap();
    }
}

#[test]
fn layers_are_kept_until_a_full_snapshot_or_group_removal() {
    let folder = tempfile::tempdir().unwrap();
    let journal = Journal::open(in_folder(&folder)).unwrap();
    [1, 2].iter().for_each(|id| layered(&journal.group(*id)));
    let current = journal.group(1).state().snapshot.unwrap();
    assert_eq!(journal.statistics().snapshot_bytes, 6);
    journal.close().unwrap();

    let journal = Journal::open(in_folder(&folder)).unwrap();
    let log = journal.group(1);
    assert_eq!(log.state().snapshot.unwrap(), current);
    assert_eq!(read(&log).unwrap(), ["a", "b", "c"]);
    write(&log, &[b"d"], "whole").unwrap();
    assert!(write_layer(&log, &current, "late").is_err());
    assert_eq!(read(&log).unwrap(), ["d"]);
    durable(|done| journal.group(2).remove(done)).unwrap();
    journal.close().unwrap();
    assert_eq!(files(&folder).len(), 1, "{:?}", files(&folder));
}

#[test]
fn a_snapshot_is_damaged_without_any_one_of_its_layers() {
    let folder = tempfile::tempdir().unwrap();
    let journal = Journal::open(in_folder(&folder)).unwrap();
    layered(&journal.group(1));
    journal.close().unwrap();
    let aside = folder.path().join("aside");
    assert_eq!(files(&folder).len(), 3);
    for file in files(&folder) {
        std::fs::rename(&file, &aside).unwrap();
        assert!(found_damaged(&folder), "{file:?}");
        std::fs::rename(&aside, &file).unwrap();
    }
    assert!(!found_damaged(&folder));
}
