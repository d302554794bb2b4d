//! Mistakes that the simulation plants, to show that its checks notice them.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mistake {
    NoHalt,
    NoProbation,
    NoRecovery,
    DowntimeFirst,
    /// Any failed restart halts its values, even one with a wrong image.
    BlamesTheValue,
    /// The record is saved only after the workload has been patched.
    LateRecord,
}

#[cfg(test)]
thread_local! {
    pub(crate) static PLANTED: std::cell::Cell<Option<Mistake>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
pub(crate) fn is_planted(mistake: Mistake) -> bool {
    PLANTED.get() == Some(mistake)
}

#[cfg(not(test))]
pub(crate) const fn is_planted(_: Mistake) -> bool {
    false
}
