//! Large chunks stored in files outside sled.

use std::fs;
use std::path::PathBuf;

use bytes::Bytes;
use tempfile::TempDir;

use super::{append_durably, durable, entry, ignore_result, in_folder};
use crate::limits::CHUNK_FILE_BYTES;
use crate::{Journal, JournalError, JournalOptions};

fn files(folder: &TempDir) -> Vec<PathBuf> {
    let listed = fs::read_dir(folder.path().join("data/chunks"));
    let paths = listed.map(|files| files.map(|file| file.unwrap().path()).collect());
    let mut paths: Vec<PathBuf> = paths.unwrap_or_default();
    paths.sort_by_key(|path| {
        let name = path.file_name().unwrap().to_string_lossy();
        name.parse::<u64>().unwrap()
    });
    paths
}

fn check(journal: &Journal, entries: u64, bytes: usize) {
    let log = journal.group(1);
    log.release(entries - 1);
    for index in 0..entries {
        let read = log.entries(index..index + 1, usize::MAX).unwrap();
        assert_eq!(read, [entry(1, index, 0, bytes)]);
    }
}

fn open(options: &JournalOptions) -> Journal {
    Journal::open(options.clone()).unwrap()
}

#[test]
fn each_open_starts_a_new_file_and_reads_the_older_ones() {
    let folder = tempfile::tempdir().unwrap();
    for opening in 0..5 {
        let journal = open(&in_folder(&folder));
        if opening > 0 {
            check(&journal, opening * 4, 40_000);
        }
        append_durably(&journal, 1, opening * 4, 4, 40_000);
        assert_eq!(files(&folder).len() as u64, opening + 1);
        if opening % 2 == 0 {
            journal.close().unwrap();
        } else {
            journal.abandon();
        }
    }
}

#[test]
fn a_file_is_deleted_with_its_last_batch() {
    let folder = tempfile::tempdir().unwrap();
    let mut options: JournalOptions = in_folder(&folder);
    options.gc_dead_bytes_min = CHUNK_FILE_BYTES;
    let journal = open(&options);
    // These entries stay live, so garbage collection must rewrite them.
    append_durably(&journal, 1, 0, 3, 50_000);
    let busy = journal.group(2);
    let mut most = 0;
    for turn in 0..100 {
        append_durably(&journal, 2, turn * 10, 10, 100_000);
        busy.purge(turn * 10 + 8, Bytes::new(), ignore_result());
        most = most.max(files(&folder).len());
    }
    durable(|done| busy.save_vote(Bytes::new(), done)).unwrap();
    journal.close().unwrap();
    // 100 MB were written.
    assert!((2..=6).contains(&most), "{most} files");
    let left: u64 = files(&folder)
        .iter()
        .map(|file| file.metadata().unwrap().len())
        .sum();
    assert!(left < 4 * CHUNK_FILE_BYTES, "{left} bytes");
    let journal = open(&options);
    check(&journal, 3, 50_000);
    assert_eq!(journal.group(2).state().next_index, 1000);
}

#[test]
fn a_damaged_or_missing_file_is_detected_on_open() {
    type Damage = fn(&PathBuf);
    let table: [(&str, Damage); 3] = [
        ("missing", |file| fs::remove_file(file).unwrap()),
        ("cut off", |file| {
            let file = fs::File::options().write(true).open(file).unwrap();
            file.set_len(200_000).unwrap();
        }),
        ("flipped", |file| {
            let mut bytes = fs::read(file).unwrap();
            bytes[70_000] ^= 1;
            fs::write(file, bytes).unwrap();
        }),
    ];
    for (name, damage) in table {
        let folder = tempfile::tempdir().unwrap();
        let journal = open(&in_folder(&folder));
        append_durably(&journal, 1, 0, 1, 10);
        append_durably(&journal, 1, 1, 3, 80_000);
        append_durably(&journal, 1, 4, 1, 10);
        journal.close().unwrap();
        damage(&files(&folder)[0]);
        match Journal::open(in_folder(&folder)).map(drop) {
            Err(JournalError::Corrupted { place, .. }) => {
                assert!(place.starts_with("batch 2, chunk "), "{name}: {place}");
            }
            other => panic!("{name}: {other:?}"),
        }
    }
}

#[test]
fn damage_is_reported_on_read() {
    let folder = tempfile::tempdir().unwrap();
    let journal = open(&in_folder(&folder));
    append_durably(&journal, 1, 0, 3, 80_000);
    fs::write(&files(&folder)[0], "").unwrap();
    journal.group(1).release(2);
    let read = journal.group(1).entries(0..3, usize::MAX);
    assert!(
        matches!(read, Err(JournalError::Corrupted { .. })),
        "{read:?}"
    );
}
