//! What a trace is for, which decides what counts towards its verdict.

use super::options::Options;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// A one-off report. Copies are listed, but their consumers and the holders that cannot be checked do not count.
    Report { has_given_value: bool },
    /// A trace that is repeated until nobody holds an old value, for a rotation or `--wait`. The consumers of copies
    /// and the holders that cannot be checked count too, and a copy stays tracked once it was seen.
    Wait,
    /// `coffer trace --wait --old-value-file`, after which a person revokes the value in that file.
    Revoke,
}

impl Mode {
    pub(crate) fn waits(self) -> bool {
        !matches!(self, Self::Report { .. })
    }

    /// Whether a person gave an old value, which widens the searches.
    pub(crate) fn has_given_value(self) -> bool {
        matches!(self, Self::Revoke | Self::Report { has_given_value: true })
    }
}

impl Options {
    pub(crate) fn mode(&self) -> Mode {
        match (self.follow_copies, self.value_search.as_ref().is_some_and(|it| it.has_given_value())) {
            (false, has_given_value) => Mode::Report { has_given_value },
            (true, false) => Mode::Wait,
            (true, true) => Mode::Revoke,
        }
    }
}
