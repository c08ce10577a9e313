//! What goes with keys that move to another shard: results, requests that are to come again, and how
//! far each session is settled.

use std::sync::Arc;

use raft_kv_routing::HashRange;

use crate::entry::{Origin, Retained, SessionMark};
use crate::small_bytes::SmallBytes;

use super::{Kept, Session, Sessions};

impl Sessions {
    /// How far each session is settled, and when it was heard.
    pub(crate) fn marks(&self) -> Vec<(SessionMark, u64)> {
        let marks = self.by_node.iter().map(|(&node, session)| {
            let Session {
                incarnation,
                settled,
                heard_ms,
                ..
            } = *session;
            (
                SessionMark {
                    node,
                    incarnation,
                    settled,
                },
                heard_ms,
            )
        });
        marks.collect()
    }

    /// About how many bytes [`within`](Self::within) would give.
    pub(crate) fn bytes_within(&self, range: HashRange) -> u64 {
        let of = |session: &Session| -> u64 {
            let kept = session.results.all();
            let kept = kept.filter(|it| it.request >= session.settled && range.contains(it.hash));
            kept.map(Kept::bytes).sum()
        };
        self.by_node.values().map(of).sum()
    }

    /// What is kept of requests on keys with a hash in the range.
    pub(crate) fn within(&self, range: HashRange) -> Vec<Retained> {
        let mut retained = Vec::new();
        for (&node, session) in &self.by_node {
            let Session {
                incarnation,
                settled,
                ref results,
                ref turned_away,
                ..
            } = *session;
            let of = |request| Origin {
                node,
                incarnation,
                request,
            };
            let kept = results.all().filter(|kept| kept.request >= settled);
            for Kept {
                request,
                hash,
                outcome,
            } in kept.filter(|kept| range.contains(kept.hash))
            {
                let outcome = Some(outcome.map(Arc::from));
                retained.push(Retained {
                    origin: of(*request),
                    hash: *hash,
                    outcome,
                });
            }
            for &(hash, request) in turned_away.range((range.start(), 0)..(range.end(), 0)) {
                retained.push(Retained {
                    origin: of(request),
                    hash,
                    outcome: None,
                });
            }
        }
        retained
    }

    /// Takes over what another shard knows of sessions. It may only move them on.
    pub(crate) fn adopt(&mut self, marks: &[(SessionMark, u64)], retained: &[Retained]) {
        for &(mark, heard_ms) in marks {
            if let Some(session) = self.open(&mark) {
                session.heard_ms = session.heard_ms.max(heard_ms);
                session.settle(mark.settled);
            }
        }
        self.forget_beyond_limit(&[]);
        for Retained {
            origin,
            hash,
            outcome,
        } in retained
        {
            match outcome {
                Some(outcome) if self.is_open(*origin) => {
                    self.keep(*origin, *hash, outcome.map(SmallBytes::from))
                }
                Some(_) => {}
                None => self.turn_away(*origin, *hash),
            }
        }
    }
}
