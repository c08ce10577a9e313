//! Erasure removes the bytes of dead records from all files, and loses no live one.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::model::Model;
use super::{append_durably, durable, entry, in_folder};
use crate::{Durability, Journal};

fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
    let within = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => vec![path],
    };
    paths.flat_map(within).collect()
}

/// The files with entries of group 7, by their first path component.
fn holders(data: &Path) -> Vec<String> {
    let has_entry = |path: &PathBuf| match fs::read(path) {
        // After a failed erasure, the writer goes on to delete the chunk files that it has emptied.
        Err(error) if error.kind() == ErrorKind::NotFound => false,
        bytes => String::from_utf8_lossy(&bytes.unwrap()).contains("/0;7/"),
    };
    let name = |path: PathBuf| {
        let first = path.strip_prefix(data).unwrap().iter().next().unwrap();
        first.to_string_lossy().into_owned()
    };
    let mut names: Vec<_> = files(data)
        .into_iter()
        .filter(has_entry)
        .map(name)
        .collect();
    names.sort();
    names.dedup();
    names
}

/// Interleaves entries of group 7 with those of group 1, in each kind of file.
fn fill(journal: &Journal) {
    for (index, bytes) in (0..).zip([100, 5_000, 100_000, 100]) {
        append_durably(journal, 7, index, 1, bytes);
        append_durably(journal, 1, index, 1, bytes);
    }
    journal.group(1).save_committed(Bytes::from("committed"));
}

#[test]
#[cfg_attr(windows, ignore = "Windows cannot read a file that sled has locked")]
fn purged_entries_leave_every_file() {
    for durability in [Durability::Fsync, Durability::Buffered] {
        let folder = tempfile::tempdir().unwrap();
        let (data, mut options) = (folder.path().join("data"), in_folder(&folder));
        options.durability = durability;
        let journal = Journal::open(options.clone()).unwrap();
        fill(&journal);
        journal.close().unwrap();
        let journal = Journal::open(options.clone()).unwrap();
        append_durably(&journal, 7, 4, 1, 100_000);
        durable(|done| journal.group(7).purge(4, Bytes::new(), done)).unwrap();
        assert_eq!(holders(&data), ["chunks", "front", "log"]);
        let before = Model::read(&journal, &[1, 7]);
        assert!(journal.erase_dead_records().unwrap());
        assert_eq!(holders(&data), [""; 0]);
        journal.group(1).release(3);
        assert_eq!(Model::read(&journal, &[1, 7]), before);
        let rounds = journal.statistics().rounds;
        assert!(journal.erase_dead_records().unwrap());
        assert_eq!(
            journal.statistics().rounds,
            rounds,
            "nothing is left to erase"
        );
        append_durably(&journal, 2, 0, 2, 5_000);
        journal.abandon();
        let journal = Journal::open(options).unwrap();
        assert_eq!(Model::read(&journal, &[1, 7]), before);
        assert_eq!(journal.group(2).state().next_index, 2);
    }
}

#[test]
fn writes_during_erasures_survive_a_crash() {
    let size = |index: u64| [50, 50, 2_000, 50, 70_000, 50, 50][index as usize % 7];
    let folder = tempfile::tempdir().unwrap();
    let mut next = 0;
    for _ in 0..3 {
        let journal = Journal::open(in_folder(&folder)).unwrap();
        let (log, is_done) = (journal.group(1), AtomicBool::new(false));
        let first = log.state().first_index;
        assert_eq!(log.state().next_index, next);
        let expected: Vec<_> = (first..next).map(|it| entry(1, it, 0, size(it))).collect();
        assert!(log.entries(first..next, usize::MAX).unwrap() == expected);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let results = [(); 3].map(|()| {
                    durable(|done| journal.group(7).remove(done))?;
                    journal.erase_dead_records()
                });
                is_done.store(true, Ordering::SeqCst);
                assert!(results.into_iter().all(Result::unwrap));
            });
            while !is_done.load(Ordering::SeqCst) {
                append_durably(&journal, 1, next, 1, size(next));
                log.release(next);
                let old = next.saturating_sub(40);
                let read = log.entries(old..old + 1, usize::MAX).unwrap();
                assert!(read == [entry(1, old, 0, size(old))]);
                if next > 50 {
                    log.purge(next - 50, Bytes::new(), Box::new(drop));
                }
                next += 1;
            }
        });
        journal.abandon();
    }
}

#[test]
fn a_crash_at_any_step_of_replacing_the_database_loses_nothing() {
    for step in 0..4 {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("data/log");
        let journal = Journal::open(in_folder(&folder)).unwrap();
        fill(&journal);
        journal.close().unwrap();
        // From now on, sled has a `snap` file that describes this database.
        let journal = Journal::open(in_folder(&folder)).unwrap();
        let before = Model::read(&journal, &[1, 7]);
        let is_snap = |path: &PathBuf| path.file_stem().is_some_and(|stem| stem == "snap");
        let snaps = || files(&log).into_iter().filter(is_snap);
        let former: Vec<_> = snaps().map(|it| (fs::read(&it).unwrap(), it)).collect();
        assert!(!former.is_empty());
        assert!(journal.erase_dead_records().unwrap());
        journal.close().unwrap();
        fs::create_dir(log.join("next")).unwrap();
        if step == 0 {
            fs::write(log.join("next/db"), "unfinished").unwrap();
        } else {
            fs::write(log.join("db.former"), "former").unwrap();
        }
        if step == 1 || step == 2 {
            fs::rename(log.join("db"), log.join("next/db")).unwrap();
            snaps().for_each(|it| fs::remove_file(it).unwrap());
        }
        if step == 1 {
            for (bytes, path) in former {
                fs::write(path, bytes).unwrap();
            }
        }
        let journal = Journal::open(in_folder(&folder)).unwrap();
        assert_eq!(Model::read(&journal, &[1, 7]), before, "{step}");
        assert!(!log.join("next").exists() && !log.join("db.former").exists());
    }
}

#[test]
#[cfg_attr(windows, ignore = "Windows cannot read a file that sled has locked")]
fn an_erasure_that_cannot_build_its_copy_leaves_the_journal_running() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let journal = Journal::open(in_folder(&folder)).unwrap();
    fill(&journal);
    durable(|done| journal.group(7).remove(done)).unwrap();
    fs::write(data.join("log/next"), "in the way").unwrap();
    assert!(!journal.erase_dead_records().unwrap());
    assert_ne!(holders(&data), [""; 0]);
    append_durably(&journal, 1, 4, 1, 100_000);
    fs::remove_file(data.join("log/next")).unwrap();
    assert!(journal.erase_dead_records().unwrap());
    assert_eq!(holders(&data), [""; 0]);
    assert_eq!(journal.group(1).state().next_index, 5);
}
