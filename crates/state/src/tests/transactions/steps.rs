//! Builds the log entries of the transaction tests.

use crate::{Amount, Change, Commands, Entry, Mutation, Section};

/// A mutation without commands.
pub(super) fn mutation<'a>(key: &'a [u8], base: u64, change: Change<'a>) -> Section<'a> {
    Section::Mutation(Mutation {
        key,
        base,
        load: Amount::ZERO,
        change,
        commands: Commands::default(),
    })
}

pub(super) fn set(value: &[u8]) -> Change<'_> {
    Change::Set {
        value,
        size: Amount::ZERO,
        expires_ms: 0,
    }
}

/// Concatenates sections without validating them.
pub(super) fn encode_sections(sections: &[Section<'_>]) -> Vec<u8> {
    let mut out = Vec::new();
    for section in sections {
        section.append_to(&mut out, &mut Vec::new());
    }
    out
}

/// An entry with sections that are already encoded, and need not be valid.
pub(super) fn entry(now_ms: u64, sections: &[u8]) -> Vec<u8> {
    let header = Entry {
        leader: 1,
        now_ms,
        sessions: Vec::new(),
        sections: Vec::new(),
    };
    [&header.encode().unwrap(), sections].concat()
}
