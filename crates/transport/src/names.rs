//! Names of nodes and clusters.

use std::fmt;
use std::iter::successors;

/// The lowest client id. Members' ids are below 2^52, and all ids are below 2^53.
pub const FIRST_CLIENT_NODE: u64 = 3 << 51;

/// Whether a node id belongs to a client. The handshake refuses any other id from a peer that has
/// only a client's credentials.
#[must_use]
pub fn is_client(node: u64) -> bool {
    node >= FIRST_CLIENT_NODE
}

/// Displays a node id as its public name: `node-` and the id in base 36.
#[derive(Clone, Copy, Debug)]
pub struct NodeName(pub u64);

impl fmt::Display for NodeName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rests = successors(Some(self.0), |rest| (*rest >= 36).then_some(rest / 36));
        let digits: Vec<_> = rests
            .filter_map(|rest| char::from_digit((rest % 36) as u32, 36))
            .collect();
        write!(formatter, "node-{}", String::from_iter(digits.iter().rev()))
    }
}

/// Whether two cluster names are equal, ignoring surrounding whitespace and one pair of quotes.
///
/// Environment files leave such characters on a name. A data directory that 0.4.0 created
/// may store them.
#[must_use]
pub fn is_same_cluster_name(one: &str, other: &str) -> bool {
    unquote(one) == unquote(other)
}

fn unquote(name: &str) -> &str {
    let name = name.trim();
    ['"', '\'']
        .into_iter()
        .find_map(|quote| name.strip_prefix(quote)?.strip_suffix(quote))
        .map_or(name, str::trim)
}

#[cfg(test)]
mod tests {
    use super::NodeName;

    #[test]
    fn matches_the_javascript_node_name() {
        assert_eq!(NodeName(0).to_string(), "node-0");
        assert_eq!(NodeName(36).to_string(), "node-10");
        let id = 3_951_337_588_144_943;
        assert_eq!(NodeName(id).to_string(), "node-12wmrffguun");
    }
}
