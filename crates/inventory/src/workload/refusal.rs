//! Cuts the API server's reason for rejecting a pod or a workload down to what cannot quote its spec. Pure.
//!
//! Variables, arguments and annotations can have literal secrets. Validation, webhooks and policies can repeat any part
//! of them in any encoding, so searching the message for them would not do.

/// The endings of the phrase with which the API server introduces the cause of a rejection.
const PREAMBLES: [&str; 3] = [" is forbidden", " is invalid", "Internal error occurred"];
/// The built-in causes that quote only names, amounts and security settings.
const HARMLESS: [&str; 6] = [
    "violates PodSecurity ",
    "exceeded quota: ",
    "failed quota: ",
    "error looking up service account ",
    "pod rejected: RuntimeClass ",
    "unable to validate against any security context constraint",
];

/// Cuts the API server's `message` after the field, webhook or policy that it names, because the details can quote
/// values. A message with a built-in cause that quotes none is returned whole.
pub fn without_values(message: &str) -> String {
    let preamble = message.split_once(": ").filter(|(head, _)| PREAMBLES.iter().any(|it| head.ends_with(it)));
    let cause = preamble.map_or(message, |(_, cause)| cause);
    match cause.split_once(": ").filter(|_| !HARMLESS.iter().any(|it| cause.starts_with(it))) {
        Some((_, details)) => {
            format!(
                "{}(details left out, because they can quote values)",
                &message[..message.len() - details.len()]
            )
        }
        None => message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_and_built_in_causes_are_shown() {
        for (shown, hidden) in [
            (r#"Pod "a-x" is invalid: spec.containers[0].env[0].value: "#, r#"Invalid value: "s3cret""#),
            (r#"admission webhook "w" denied the request: "#, "x is forbidden: exceeded quota: s3cret"),
            (
                r#"pods "a-x" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: "#,
                "s3cret",
            ),
            (r#"Internal error occurred: failed calling webhook "w": "#, "s3cret"),
            (
                r#"pods "a-x" is forbidden: violates PodSecurity "restricted:latest": runAsNonRoot != true"#,
                "",
            ),
            (r#"pods "a-x" is forbidden: failed quota: q: must specify requests.cpu for: c"#, ""),
            (r#"deployments.apps "a" is forbidden: User "system:x" cannot patch resource "deployments""#, ""),
        ] {
            let note =
                if hidden.is_empty() { "" } else { "(details left out, because they can quote values)" };
            assert_eq!(without_values(&format!("{shown}{hidden}")), format!("{shown}{note}"));
        }
    }
}
