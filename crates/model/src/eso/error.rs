//! Why a spec that could be decoded is invalid.

/// A spec violates a rule. The messages are ESO's where it has one, and contain no secret value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// `refreshInterval` is not a duration.
    #[error("invalid refreshInterval: {0}")]
    RefreshInterval(String),
    /// The length of a sync window is not a duration.
    #[error("invalid syncWindows duration: {0}")]
    WindowDuration(String),
    /// A `generatorRef` names this group instead of that of the generators.
    #[error("generatorRef may only reference the generators group, but got {0}")]
    GeneratorGroup(String),
    /// A `generatorRef` names an unknown version.
    #[error("generatorRef references unknown GVK {api_version}, Kind={kind}")]
    GeneratorVersion { api_version: String, kind: String },
    /// A ClusterGenerator lacks the settings of this kind.
    #[error("invalid ClusterGenerator: when kind is {0}, {0}Spec must be set")]
    MissingGeneratorSpec(String),
    /// The `storeRef` of a rule of `dataTo` is missing, invalid or not listed.
    #[error("dataTo[{index}]: {reason}")]
    DataToStore { index: usize, reason: String },
    /// A template uses forbidden Secret types or targets. Each violation is one line of the message.
    #[error("{}", .0.join("\n"))]
    ForbiddenTemplate(Vec<String>),
    /// A template has this unknown `engineVersion`.
    #[error("unsupported template engine version: {0}")]
    EngineVersion(String),
    /// A template has this unknown `mergePolicy`, which the CRDs of a newer ESO may allow.
    #[error("unknown mergePolicy {0:?}")]
    MergePolicy(String),
    /// `syncWindows` has more windows than this limit.
    #[error("syncWindows has more than {0} windows; combine them with lists and ranges in their schedules")]
    TooManyWindows(usize),
}

impl From<SpecError> for String {
    fn from(error: SpecError) -> Self {
        error.to_string()
    }
}
