//! Which command runs a test. The modules in its path decide that.

/// The tests in a module of this name need a peer, Python, root or an optional provider.
const PEERS: &str = "peers";
/// These take too long for a newcomer's first run. Most are simulations, or need optimized libraries.
const SLOW: &str = "slow";
/// CI has shorter tests of the same kind, which the docs of each such module name.
const LONG: &str = "long";
/// Only their own suite runs them, because only that installs their peers.
const OWN_SUITE: &str = "own_suite";

/// What a test needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    /// Nothing but the build of the demo.
    First,
    /// The build of CI.
    Slow,
    /// The build and the peers of CI.
    Peers,
    Long,
    OwnSuite,
}

impl Tier {
    /// Every test of a target that requires the feature `peers` needs them.
    pub(super) fn of(test: &str, target_needs_peers: bool) -> Self {
        let is_in = |module| test.rsplit("::").skip(1).any(|it| it == module);
        if is_in(OWN_SUITE) {
            Self::OwnSuite
        } else if is_in(LONG) {
            Self::Long
        } else if is_in(PEERS) || target_needs_peers {
            Self::Peers
        } else if is_in(SLOW) {
            Self::Slow
        } else {
            Self::First
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_module_name_sets_the_tier() {
        for (test, target_needs_peers, expected) in [
            ("kv::crash::a", false, Tier::First),
            ("long_lived::long", false, Tier::First),
            ("promises::a", true, Tier::Peers),
            ("tls_advice::peers::a", false, Tier::Peers),
            ("simulation::slow::a", false, Tier::Slow),
            ("long::crash::a", true, Tier::Long),
            ("peers::vault::long::a", false, Tier::Long),
            ("dr::upgrade::own_suite::a", true, Tier::OwnSuite),
        ] {
            assert_eq!(Tier::of(test, target_needs_peers), expected, "{test}");
        }
    }
}
