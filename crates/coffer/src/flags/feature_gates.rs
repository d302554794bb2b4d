//! Parses `--feature-gates`.

use crate::exit::Failure;

/// The feature gates that `--feature-gates` can set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct FeatureGates {
    /// Whether the gate `KMSv1` allows KMS v1 providers.
    pub(crate) kms_v1: bool,
}

impl FeatureGates {
    /// Parses the values of `--feature-gates`, each of which is `NAME=true` or `NAME=false`.
    pub(crate) fn parse(flags: &[String]) -> Result<Self, Failure> {
        let mut gates = Self::default();
        for flag in flags {
            let (name, value) = flag.split_once('=').ok_or_else(|| {
                Failure::usage(format!("--feature-gates: missing bool value for {flag}"))
                    .next("write it as: --feature-gates KMSv1=true")
            })?;
            let value: bool = value.parse().map_err(|_| {
                Failure::usage(format!("--feature-gates: invalid value of {name}: {value}"))
                    .next("write true or false")
            })?;
            match name {
                "KMSv1" => gates.kms_v1 = value,
                other => {
                    return Err(Failure::usage(format!(
                        "--feature-gates: unrecognized feature gate: {other}"
                    ))
                    .next("supported gates: KMSv1"));
                }
            }
        }
        Ok(gates)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Exit;

    #[test]
    fn feature_gates() {
        let parse = |flags: &[&str]| {
            let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
            FeatureGates::parse(&flags).map_err(|failure| (failure.exit, failure.message))
        };
        assert_eq!(parse(&[]), Ok(FeatureGates { kms_v1: false }));
        assert_eq!(parse(&["KMSv1=true"]), Ok(FeatureGates { kms_v1: true }));
        assert_eq!(parse(&["KMSv1=true", "KMSv1=false"]), Ok(FeatureGates { kms_v1: false }));
        let rejected = |text: &str| Err((Exit::Usage, format!("--feature-gates: {text}")));
        assert_eq!(parse(&["KMSv1"]), rejected("missing bool value for KMSv1"));
        assert_eq!(parse(&["KMSv1=yes"]), rejected("invalid value of KMSv1: yes"));
        assert_eq!(parse(&["Pandas=true"]), rejected("unrecognized feature gate: Pandas"));
    }
}
