//! Locking, format versions and contents of the data directory.

use bytes::Bytes;

use super::{append_durably, durable, in_folder};
use crate::{Journal, JournalError};

#[test]
fn a_second_open_reports_the_lock_holder() {
    let folder = tempfile::tempdir().unwrap();
    let journal = Journal::open(in_folder(&folder)).unwrap();
    for _ in 0..2 {
        match Journal::open(in_folder(&folder)).map(drop) {
            Err(JournalError::Locked {
                directory,
                process_id,
            }) => {
                assert_eq!(directory, folder.path().join("data"));
                assert_eq!(process_id, Some(std::process::id()));
            }
            other => panic!("{other:?}"),
        }
    }
    append_durably(&journal, 1, 0, 1, 10);
    journal.close().unwrap();
    Journal::open(in_folder(&folder)).unwrap();
}

#[test]
fn a_closed_directory_can_be_reopened_immediately() {
    let folder = tempfile::tempdir().unwrap();
    for opening in 0..40 {
        let journal = Journal::open(in_folder(&folder)).unwrap();
        assert_eq!(journal.group(1).state().next_index, opening);
        let log = journal.group(1);
        log.append(opening, vec![Bytes::from("entry")], Box::new(|_| {}));
        if opening % 2 == 0 {
            journal.close().unwrap();
        }
    }
}

#[test]
fn another_format_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    drop(Journal::open(in_folder(&folder)).unwrap());
    for found in [0, 12] {
        std::fs::write(folder.path().join("data/format"), format!("{found}\n")).unwrap();
        let refused = Journal::open(in_folder(&folder)).map(drop);
        let Err(JournalError::FormatVersion {
            found: reported,
            supported: 11,
        }) = refused
        else {
            panic!("{refused:?}");
        };
        assert_eq!(reported, found);
    }
}

#[test]
fn a_format_1_directory_gains_a_staging_file() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let journal = Journal::open(in_folder(&folder)).unwrap();
    append_durably(&journal, 1, 0, 3, 10);
    journal.close().unwrap();
    // Covers an untouched format 1 directory and a crash while creating the staging file.
    for half_made in [false, true] {
        std::fs::write(data.join("format"), "1\n").unwrap();
        if half_made {
            std::fs::write(data.join("front"), [0; 5000]).unwrap();
        } else {
            std::fs::remove_file(data.join("front")).unwrap();
        }
        let journal = Journal::open(in_folder(&folder)).unwrap();
        let index = journal.group(1).state().next_index;
        append_durably(&journal, 1, index, 1, 10);
        journal.close().unwrap();
        let format = std::fs::read_to_string(data.join("format")).unwrap();
        assert_eq!(format, "10\n", "older programs refuse it");
    }
    let journal = Journal::open(in_folder(&folder)).unwrap();
    assert_eq!(journal.group(1).state().next_index, 5);
}

#[test]
fn opening_raises_an_older_format_and_keeps_that_of_a_feature_level() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("data/format");
    let format = || std::fs::read_to_string(&path).unwrap();
    let journal = Journal::open(in_folder(&folder)).unwrap();
    append_durably(&journal, 1, 0, 3, 10);
    assert_eq!(format(), "10\n");
    journal.close().unwrap();

    std::fs::write(&path, "2\n").unwrap();
    let journal = Journal::open(in_folder(&folder)).unwrap();
    assert_eq!(format(), "10\n");
    for level in [0, 3, 6, u32::MAX] {
        assert!(journal.require_feature_level(level).is_err());
    }
    journal.require_feature_level(4).unwrap();
    journal.close().unwrap();
    let journal = Journal::open(in_folder(&folder)).unwrap();
    assert_eq!(format(), "10\n");
    for level in [5, 4] {
        journal.require_feature_level(level).unwrap();
    }
    journal.close().unwrap();
    let journal = Journal::open(in_folder(&folder)).unwrap();
    assert_eq!(journal.group(1).state().next_index, 3);
    assert_eq!(format(), "11\n");
}

#[test]
fn the_reserve_file_is_created_and_restored() {
    let folder = tempfile::tempdir().unwrap();
    drop(Journal::open(in_folder(&folder)).unwrap());
    let reserve = folder.path().join("data/reserve");
    assert_eq!(std::fs::metadata(&reserve).unwrap().len(), 4096);
    std::fs::remove_file(&reserve).unwrap();
    drop(Journal::open(in_folder(&folder)).unwrap());
    assert_eq!(std::fs::metadata(&reserve).unwrap().len(), 4096);
}

#[test]
fn a_completion_may_drop_the_last_handle() {
    let folder = tempfile::tempdir().unwrap();
    let journal = Journal::open(in_folder(&folder)).unwrap();
    let log = journal.group(1);
    let kept = log.clone();
    let (sender, receiver) = std::sync::mpsc::channel::<()>();
    log.save_vote(
        Bytes::from("vote"),
        Box::new(move |result| {
            result.unwrap();
            let _ = receiver.recv();
            drop(kept);
        }),
    );
    drop((journal, log));
    drop(sender);
    let journal = loop {
        match Journal::open(in_folder(&folder)) {
            Err(JournalError::Locked { .. }) => std::thread::yield_now(),
            opened => break opened.unwrap(),
        }
    };
    assert_eq!(journal.group(1).state().vote.unwrap(), "vote");
    durable(|done| journal.group(1).save_vote(Bytes::new(), done)).unwrap();
}

/// Can fail only where the page cache uses large folios.
#[cfg(target_os = "linux")]
#[test]
fn a_small_batch_dirties_little_of_the_staging_file() {
    use crate::store::{BatchStore, open_directory};
    let written = || {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
        let line = (counters.lines()).find_map(|line| line.strip_prefix("write_bytes: "));
        line.map_or(0, |bytes| bytes.parse::<u64>().unwrap())
    };
    let folder = tempfile::tempdir().unwrap();
    let size = in_folder(&folder).staging_size();
    let (_lock, store) = open_directory(&folder.path().join("data"), size, 0).unwrap();
    let before = written();
    for batch in 1..=100 {
        store.write(batch, 0, b"batch").unwrap();
        store.flush().unwrap();
        store.sync().unwrap();
    }
    let each = (written() - before) / 100;
    assert!(each < 128 * 1024, "{each} bytes for each batch");
}

#[test]
fn foreign_files_are_never_modified() {
    let unrelated = [
        "snapshots/1-2.jpg",
        "snapshots/db.snapshot",
        "snapshots/monday/backup.json",
        "log/access",
        "chunks/main.js",
    ];
    let conflicting = [
        "front",
        "lock",
        "log/conf",
        "reserve",
        "chunks/1",
        "snapshots/2026-01.snapshot",
    ];
    for name in unrelated.into_iter().chain(conflicting) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("data").join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, "mine").unwrap();
        for _ in 0..2 {
            let opened = Journal::open(in_folder(&folder)).map(drop);
            assert_eq!(
                opened.is_ok(),
                unrelated.contains(&name),
                "{name}: {opened:?}"
            );
            assert_eq!(std::fs::read(&path).unwrap(), b"mine", "{name}");
        }
    }
}
