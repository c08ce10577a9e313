//! Hello validation.

use crate::error::RefusalReason;
use crate::limits::{PROTOCOL_MAX, PROTOCOL_MIN};
use crate::messages::{LocalIdentity, wire};
use crate::options::Identity;

pub(super) fn local_identity(node: u64) -> LocalIdentity {
    LocalIdentity {
        identity: Identity {
            cluster_name: "tests".to_owned(),
            cluster: 77,
            node,
            incarnation: 3,
        },
        instance: node + 1000,
        format_version: 4,
        address: format!("host{node}:1"),
    }
}

fn refused(change: impl FnOnce(&mut wire::Hello), expected: u64) -> Option<RefusalReason> {
    let mut hello = local_identity(2).hello(1);
    change(&mut hello);
    let refusal = local_identity(1).validate(&hello, expected).err()?;
    assert!(refusal.by_this_node);
    assert!(!refusal.text.is_empty());
    Some(refusal.reason)
}

#[test]
fn a_member_is_accepted_with_its_stated_identity() {
    let peer = local_identity(1)
        .validate(&local_identity(2).hello(1), 2)
        .unwrap();
    assert_eq!((peer.node, peer.incarnation, peer.cluster), (2, 3, 77));
    assert_eq!(&*peer.address, "host2:1");
    assert_eq!((peer.protocol, peer.format_version), (PROTOCOL_MAX, 4));
}

#[test]
fn each_identity_mismatch_has_its_own_reason() {
    assert_eq!(
        refused(|hello| hello.cluster_name.push('x'), 0),
        Some(RefusalReason::OtherName)
    );
    assert_eq!(
        refused(|hello| hello.cluster = 78, 0),
        Some(RefusalReason::OtherCluster)
    );
    assert_eq!(
        refused(|hello| hello.node = 1, 0),
        Some(RefusalReason::DuplicateNode)
    );
    let itself = local_identity(1);
    let refusal = itself.validate(&itself.hello(0), 0).unwrap_err();
    assert_eq!(refusal.reason, RefusalReason::OwnNode);
    assert_eq!(
        refused(|hello| hello.expected_node = 9, 0),
        Some(RefusalReason::OtherNode)
    );
    assert_eq!(refused(|_| (), 9), Some(RefusalReason::OtherNode));
    assert_eq!(
        refused(|hello| hello.node = 0, 0),
        Some(RefusalReason::Malformed)
    );
    assert_eq!(
        refused(|hello| hello.address = "x".repeat(1000), 0),
        Some(RefusalReason::Malformed)
    );
}

#[test]
fn refusals_use_public_node_names() {
    let refusal = local_identity(1)
        .validate(&local_identity(36).hello(1), 37)
        .unwrap_err();
    let text = "node-1 at host1:1 expected node-11 but found node-10 at host36:1";
    assert_eq!(refusal.text, text);
}

#[test]
fn nodes_without_a_cluster_are_accepted() {
    assert_eq!(refused(|hello| hello.cluster = 0, 0), None);
    let mut own = local_identity(1);
    own.identity.cluster = 0;
    assert!(own.validate(&local_identity(2).hello(0), 0).is_ok());
}

#[test]
fn protocol_version_ranges_must_overlap() {
    let version = |least, most| {
        refused(
            |hello| {
                hello.protocol_min = least;
                hello.protocol_max = most;
            },
            0,
        )
    };
    assert_eq!(version(PROTOCOL_MIN, PROTOCOL_MAX + 5), None);
    assert_eq!(version(0, PROTOCOL_MIN), None);
    assert_eq!(
        version(PROTOCOL_MAX + 1, PROTOCOL_MAX + 5),
        Some(RefusalReason::NoCommonVersion)
    );
    assert_eq!(
        version(0, PROTOCOL_MIN - 1),
        Some(RefusalReason::NoCommonVersion)
    );
    assert_eq!(version(5, 4), Some(RefusalReason::Malformed));
}

#[test]
fn both_sides_explain_how_to_upgrade_an_outdated_peer() {
    for old in 1..PROTOCOL_MIN {
        let mut hello = local_identity(2).hello(1);
        (hello.protocol_min, hello.protocol_max) = (old, old);
        let ours = local_identity(1).validate(&hello, 0).unwrap_err();
        let theirs = crate::messages::refusal_from_wire(wire::Refusal {
            reason: RefusalReason::NoCommonVersion as u32,
            text: format!("node-1 at a:1 speaks protocol 3 to 4, node-2 at b:1 {old} to {old}"),
        });
        let passed_on = crate::messages::refusal_from_wire(crate::messages::refusal_to_wire(&ours));
        for refusal in [ours, theirs, passed_on] {
            assert_eq!(refusal.reason, RefusalReason::NoCommonVersion);
            assert_eq!(refusal.text.matches("stop all nodes").count(), 1);
        }
    }
}

#[test]
fn an_unknown_refusal_reason_decodes_as_other() {
    let wire = wire::Refusal {
        reason: 4_000_000,
        text: "é".repeat(2000),
    };
    let refusal = crate::messages::refusal_from_wire(wire);
    assert_eq!(refusal.reason, RefusalReason::Other);
    assert!(refusal.text.len() <= crate::limits::TEXT_BYTES_MAX);
    assert!(!refusal.by_this_node);
    for number in 0..=11 {
        assert_eq!(RefusalReason::from_number(number) as u32, number);
    }
}
