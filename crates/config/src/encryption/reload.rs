//! Decides when a changed file replaces the encryption configuration in use.
//!
//! [`step`] is the whole state machine. The caller reads the file, probes the plugins and swaps the transformers as
//! `step` directs. The old configuration stays in use until its successor has proved healthy.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;

use super::Reload;

/// How often the encryption configuration is read when no change has been signalled. This is upstream's period.
pub const POLL: Duration = Duration::from_secs(60);
/// How often the KMS plugins of a new configuration are probed until they are healthy.
pub const HEALTH_POLL: Duration = Duration::from_millis(100);
/// The minimum time that the KMS plugins of a new configuration get to become healthy.
pub(crate) const HEALTH_LIMIT: Duration = Duration::from_secs(10);
/// The delay after the first failed reload. It doubles with each further failure, up to [`POLL`].
pub const FIRST_RETRY: Duration = Duration::from_millis(5);

/// Returns the hash that identifies a file's content: `sha256:` and hexadecimal digits.
pub fn content_hash(bytes: &[u8]) -> String {
    let digits: String = HEXLOWER.encode(digest(&SHA256, bytes).as_ref());
    format!("sha256:{digits}")
}

/// The progress of one attempt to reload the encryption configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Phase {
    /// No reload is under way.
    Waiting,
    /// The new file is being parsed, and its encryption providers are being built.
    Building,
    /// The health of the new file's encryption providers is being checked.
    Checking,
}

impl Phase {
    /// Every phase.
    pub const ALL: [Self; 3] = [Self::Waiting, Self::Building, Self::Checking];
}

/// An input to the state machine that reloads the encryption configuration: the result of reading the file, or of the
/// latest [`Action`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Event {
    /// The file could not be read.
    Unread,
    /// The file contains the configuration in use.
    SameFile,
    /// The file differs from the configuration in use.
    OtherFile,
    /// The new file was rejected, because no encryption providers could be built from it.
    Refused,
    /// The new file's encryption providers have been built.
    Built,
    /// The new file's encryption providers did not become healthy in time.
    Unwell,
    /// The new file's encryption providers are healthy.
    Well,
}

impl Event {
    /// Every event.
    pub const ALL: [Self; 7] =
        [Self::Unread, Self::SameFile, Self::OtherFile, Self::Refused, Self::Built, Self::Unwell, Self::Well];
}

/// What the server must do next to reload its encryption configuration, as [`step`] returns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    /// Parse the new file and build its encryption providers.
    Build,
    /// Check the health of the new file's encryption providers.
    Check,
    /// Replace the old encryption providers with the new ones, and close the old ones after their grace period.
    Swap,
    /// Close the new file's encryption providers at once, since they were never used.
    Close,
    /// Count a reload that succeeded.
    CountSuccess,
    /// Count a reload that failed.
    CountFailure,
    /// Report that the file differs from the configuration in use.
    Differs,
    /// Report that the file matches the configuration in use.
    Agrees,
}

/// Advances the reload of the encryption configuration. Returns the phase that follows `event`, and the actions that
/// the caller must perform, in order.
///
/// An event that cannot occur in `phase` changes nothing.
pub const fn step(mode: Reload, phase: Phase, event: Event) -> (Phase, &'static [Action]) {
    use Action::{Agrees, Build, Check, Close, CountFailure, CountSuccess, Differs, Swap};
    use Phase::{Building, Checking, Waiting};
    match (mode, phase, event) {
        (_, Waiting, Event::SameFile) => (Waiting, &[Agrees]),
        (Reload::Never, Waiting, Event::OtherFile | Event::Unread) => (Waiting, &[Differs]),
        (Reload::Automatic, Waiting, Event::OtherFile) => (Building, &[Build]),
        (Reload::Automatic, Waiting, Event::Unread) | (_, Building, Event::Refused) => {
            (Waiting, &[CountFailure, Differs])
        }
        (_, Building, Event::Built) => (Checking, &[Check]),
        (_, Checking, Event::Unwell) => (Waiting, &[Close, CountFailure, Differs]),
        (_, Checking, Event::Well) => (Waiting, &[Swap, CountSuccess, Agrees]),
        (_, phase, _) => (phase, &[]),
    }
}

/// Returns the delay until the file is read again, after `failures` consecutive failed reloads.
pub fn next_look(failures: u32) -> Duration {
    match failures.checked_sub(1) {
        None => POLL,
        // Upstream doubles up to 1,000 s, but polls every minute all the same.
        Some(doubled) => FIRST_RETRY.saturating_mul(1_u32.checked_shl(doubled).unwrap_or(u32::MAX)).min(POLL),
    }
}

/// Returns the time that the providers of a reloaded encryption configuration get to become healthy. `close_grace` is
/// how long their KMS plugins stay connected after being replaced.
pub fn health_limit(close_grace: Duration) -> Duration {
    close_grace.max(HEALTH_LIMIT)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    /// Upstream's TestComputeEncryptionConfigHash.
    #[test]
    fn test_compute_encryption_config_hash() {
        for (bytes, hash) in [
            (&b""[..], "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"),
            (b"abc", "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"),
        ] {
            assert_eq!(content_hash(bytes), hash);
        }
    }

    /// Feeds the events of one reload attempt to [`step`], and returns all resulting actions.
    fn actions_for(mode: Reload, events: &[Event]) -> Vec<Action> {
        let mut phase = Phase::Waiting;
        let mut done = Vec::new();
        for event in events {
            let (next, actions) = step(mode, phase, *event);
            assert!(!actions.is_empty(), "{event:?} cannot come while {phase:?}");
            phase = next;
            done.extend_from_slice(actions);
        }
        assert_eq!(phase, Phase::Waiting, "{events:?}");
        done
    }

    /// The cases of upstream's TestController, except those about the number of health checks: here a configuration
    /// always has exactly one.
    #[test]
    fn test_controller() {
        use Action::{Agrees, Build, Check, Close, CountFailure, CountSuccess, Differs, Swap};
        use Event::{Built, OtherFile, Refused, SameFile, Unread, Unwell, Well};
        let cases: [(&str, &[Event], &[Action]); 5] = [
            (
                "when invalid config is provided previous config shouldn't be changed",
                &[OtherFile, Refused],
                &[Build, CountFailure, Differs],
            ),
            (
                "when new valid config is provided it should be updated",
                &[OtherFile, Built, Well],
                &[Build, Check, Swap, CountSuccess, Agrees],
            ),
            (
                "when same valid config is provided previous config shouldn't be changed",
                &[SameFile],
                &[Agrees],
            ),
            (
                "when transformer's health check fails previous config shouldn't be changed",
                &[OtherFile, Built, Unwell],
                &[Build, Check, Close, CountFailure, Differs],
            ),
            (
                "when config hash is errored transformers are closed correctly",
                &[Unread],
                &[CountFailure, Differs],
            ),
        ];
        for (name, events, expected) in cases {
            assert_eq!(actions_for(Reload::Automatic, events), expected, "{name}");
        }
    }

    #[test]
    fn without_reloading_a_changed_file_is_only_reported() {
        for event in [Event::OtherFile, Event::Unread] {
            assert_eq!(actions_for(Reload::Never, &[event]), [Action::Differs]);
        }
        assert_eq!(actions_for(Reload::Never, &[Event::SameFile]), [Action::Agrees]);
    }

    /// Explores every reachable state with every event, and checks the invariants of each transition.
    #[test]
    fn no_way_leads_to_a_swap_but_through_a_build_and_a_check() {
        for mode in [Reload::Never, Reload::Automatic] {
            // A state is a phase, whether its transformers were built, and whether their check was requested.
            let mut seen = HashSet::new();
            let mut open = vec![(Phase::Waiting, false, false)];
            while let Some(state) = open.pop() {
                if !seen.insert(state) {
                    continue;
                }
                let (phase, built, _) = state;
                for event in Event::ALL {
                    let (next, actions) = step(mode, phase, event);
                    let has = |action| actions.contains(&action);
                    if has(Action::Swap) {
                        assert!(built && event == Event::Well && mode == Reload::Automatic);
                    }
                    // What was built is used or closed, and never both.
                    if phase == Phase::Checking && next == Phase::Waiting {
                        assert!(has(Action::Swap) != has(Action::Close), "{event:?}");
                    }
                    assert!(!has(Action::Close) || phase == Phase::Checking);
                    // Every attempt ends by reporting whether the file matches the configuration in use.
                    assert_eq!(
                        next == Phase::Waiting && !actions.is_empty(),
                        has(Action::Differs) || has(Action::Agrees),
                        "{phase:?} {event:?}"
                    );
                    assert!(!(has(Action::CountSuccess) && has(Action::CountFailure)));

                    let just_built = event == Event::Built && phase == Phase::Building;
                    open.push((next, just_built || (built && next == phase), has(Action::Check)));
                }
            }

            let phases: HashSet<Phase> = seen.iter().map(|(phase, ..)| *phase).collect();
            let reached = if mode == Reload::Never { 1 } else { Phase::ALL.len() };
            assert_eq!(phases.len(), reached, "{mode:?}");
        }
    }

    #[test]
    fn failures_are_tried_again_ever_more_slowly_but_never_more_slowly_than_the_poll() {
        let waits: Vec<u128> = (0..=4).map(|failures| next_look(failures).as_millis()).collect();
        assert_eq!(waits, [60_000, 5, 10, 20, 40]);
        for failures in [15, 16, 40, u32::MAX] {
            assert_eq!(next_look(failures), POLL, "{failures}");
        }
        assert_eq!(health_limit(Duration::from_secs(6)), Duration::from_secs(10));
        assert_eq!(health_limit(Duration::from_secs(26)), Duration::from_secs(26));
    }
}
