//! `TracingConfiguration`, which is validated but not used.

use coffer_types::Value;
use coffer_types::go::url::Url;
use coffer_types::validation::field::{FieldError, Path};

use crate::document::{Rejected, Schema, Shape};

const SCHEMA: Schema = Schema {
    kind: "TracingConfiguration",
    api_versions: &[
        "apiserver.config.k8s.io/v1",
        "apiserver.config.k8s.io/v1beta1",
        "apiserver.config.k8s.io/v1alpha1",
    ],
    fields: &[("endpoint", Shape::String), ("samplingRatePerMillion", Shape::Int32)],
};

/// Validates the content of `--tracing-config-file`.
///
/// # Errors
/// When kube-apiserver would reject it.
pub fn validate(bytes: &[u8]) -> Result<(), Rejected> {
    let tree = SCHEMA.decode(bytes)?;
    let rate = tree.get("samplingRatePerMillion").and_then(Value::as_i64).and_then(rate_error);
    let endpoint = tree.get("endpoint").and_then(Value::as_str).and_then(endpoint_error);
    Rejected::unless_empty(rate.into_iter().chain(endpoint).collect())
}

fn rate_error(rate: i64) -> Option<FieldError> {
    let detail = match rate {
        ..0 => "sampling rate must be positive",
        0..=1_000_000 => return None,
        _ => "sampling rate per million must be less than or equal to one million",
    };
    Some(FieldError::invalid(&Path::new("samplingRatePerMillion"), rate, detail))
}

fn endpoint_error(endpoint: &str) -> Option<FieldError> {
    let target = if endpoint.contains("//") { endpoint.to_owned() } else { format!("dns://{endpoint}") };
    let detail = match Url::parse(&target) {
        Ok(url) if matches!(url.scheme.as_str(), "dns" | "unix" | "unix-abstract") => return None,
        Ok(url) => format!(
            "unsupported scheme: {}.  Options are none, dns, unix, or unix-abstract.  \
             See https://github.com/grpc/grpc/blob/master/doc/naming.md",
            url.scheme
        ),
        Err(error) => error,
    };
    Some(FieldError::invalid(&Path::new("endpoint"), &target, detail))
}
