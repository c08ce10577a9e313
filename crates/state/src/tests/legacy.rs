//! Decodes the transfer data that legacy shards write. The bytes match the test vectors of the
//! TypeScript encoder.

use std::sync::Arc;

use raft_kv_routing::KeyspaceHasher;

use crate::encoding::Reader;
use crate::table::Record;
use crate::{Amount, Certificate, Origin, Outcome, RetainedRequest, SessionMark, Tally};

use super::application::KEYSPACE;

const ENTRIES: &str = "0004836b6579ac02bff0030000034e01010104836b657980808080802000000000";
const CERTIFICATE: &str = "020000f59190967eac020902808080808020030405060100000506010affffff\
    7f00010506010b0300034e010106010c0501026e6f06010d0702036ec3b606010e0800";

fn bytes(hexadecimal: &str) -> Vec<u8> {
    let places = (0..hexadecimal.len()).step_by(2);
    places
        .map(|at| u8::from_str_radix(&hexadecimal[at..at + 2], 16).unwrap())
        .collect()
}

#[test]
fn entries_and_tombstones_are_read() {
    let bytes = bytes(ENTRIES);
    let mut reader = Reader::new(&bytes);
    let mut next = || {
        let is_removed = reader.varint().unwrap() == 1;
        let record = Record::read(&mut reader, KeyspaceHasher::new(KEYSPACE)).unwrap();
        let value = record.value.whole().unwrap().to_vec();
        (
            is_removed,
            record.key.to_vec(),
            record.version,
            record.size,
            value,
        )
    };
    let key = b"\x83key".to_vec();
    let size = Amount::new(1.5).unwrap();
    assert_eq!(next(), (false, key.clone(), 300, size, vec![0x4e, 1, 1]));
    assert_eq!(next(), (true, key, 1 << 40, Amount::ZERO, vec![]));
    assert!(reader.is_empty());
}

#[test]
fn certificates_are_decoded_with_their_retained_requests() {
    let mark = |node, incarnation, acknowledged| SessionMark {
        node,
        incarnation,
        acknowledged,
    };
    let kept = |request, hash, outcome: Option<Outcome<&[u8]>>| RetainedRequest {
        origin: Origin {
            node: 6,
            incarnation: 1,
            request,
        },
        hash,
        outcome: outcome.map(|outcome| outcome.map(Arc::from)),
    };
    let expected = Certificate {
        tally: Tally {
            keys: 2,
            units: 0,
            checksum: 7 << 32 | 3_804_498_165,
        },
        changes: 300,
        index: 9,
        fence: None,
        ids: Vec::new(),
        sessions: vec![(mark(1 << 40, 3, 4), 5), (mark(6, 1, 0), 0)],
        results: vec![
            kept(10, 134_217_727, Some(Outcome::Value(&[5]))),
            kept(11, 1, Some(Outcome::Value(&[0x4e, 1, 1]))),
            kept(12, 2, Some(Outcome::Failed(b"no"))),
            kept(13, 3, Some(Outcome::Rejected("nö".as_bytes()))),
            kept(14, 4, None),
        ],
        hooks: vec![],
    };
    let bytes = bytes(CERTIFICATE);
    let mut reader = Reader::new(&bytes);
    assert_eq!(Certificate::read(&mut reader, false), Ok(expected));
    assert!(reader.is_empty());
}
