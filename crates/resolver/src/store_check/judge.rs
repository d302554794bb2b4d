//! From what a provider did and how it ended to the result of each step. Pure.
//!
//! Providers resolve credentials, connect and log in within one call, so the last thing that one did before an
//! error decides which step failed.

use coffer_http::HttpsError;
use coffer_providers::client::HANDSHAKE_ADVICE;
use coffer_providers::contract::{METADATA_DISABLED_ERROR, ProviderError};

use super::observe::{Event, POD_TOKEN, Response};
use super::{PROBE_KEY, Status, Step, StepName};

/// Parts of the errors of providers that found no identity in the environment.
const NO_IDENTITY: [&str; 5] = [
    METADATA_DISABLED_ERROR,
    "the operator has no AWS credentials",
    "AWS_REGION is not set",
    "missing environment variables",
    "could not find default credentials",
];

/// Parts of TLS errors, and their fixes. The first match counts.
const TLS_FIXES: [(&str, &str); 9] = [
    ("UnknownIssuer", "set caBundle or caProvider to the CA that signed the server's certificate"),
    ("not valid for name", "use a host name that the server's certificate lists"),
    ("certificate expired", "renew the server's certificate, or correct this machine's clock"),
    ("invalid peer certificate", "check the server's certificate chain, and caBundle or caProvider"),
    ("corrupt message", "the port does not serve TLS: correct the port or the scheme"),
    ("HandshakeFailure", HANDSHAKE_ADVICE),
    ("fatal alert", "check the client certificate, and that the server allows TLS 1.2 or 1.3"),
    ("peer is incompatible", "enable TLS 1.2 or 1.3 on the server"),
    ("tls handshake", "check that the port serves TLS"),
];

/// How the provider's work ended.
pub(super) enum Ending {
    InvalidSpec(String),
    /// Creating or validating the client failed.
    Error(ProviderError),
    /// The provider's validation gave no result.
    Undetermined(String),
    /// The store accepted the provider's validation.
    Valid,
    /// The validation did not contact the store, so [`PROBE_KEY`] was read, with this error.
    Probed(Option<ProviderError>),
}

pub(super) struct Attempt<'a> {
    pub(super) provider: &'a str,
    pub(super) events: &'a [Event],
    pub(super) ending: Ending,
    pub(super) ambient_credentials: bool,
}

/// Whether the store at `address` has not responded yet. Without an address, any server counts.
pub(super) fn needs_probe(address: Option<&str>, events: &[Event]) -> bool {
    !events.iter().any(|event| match event {
        Event::Request { host, result: Some(Ok(_)), .. } => {
            address.is_none_or(|address| address.contains(host.as_str()))
        }
        _ => false,
    })
}

/// All five steps. At most one has failed or is unknown.
pub(super) fn steps(attempt: &Attempt<'_>) -> Vec<Step> {
    let last = last_step(attempt);
    let names = [StepName::Spec, StepName::Credentials, StepName::Connection, StepName::Tls, StepName::Login];
    let each = names.into_iter().map(|name| match name.cmp(&last.name) {
        std::cmp::Ordering::Less => earlier_step(name, attempt),
        std::cmp::Ordering::Equal => last.clone(),
        std::cmp::Ordering::Greater => step(name, Status::NotRun, "", ""),
    });
    each.collect()
}

/// A step before the one at which the check ended. It passes only on evidence.
fn earlier_step(name: StepName, attempt: &Attempt<'_>) -> Step {
    let events = attempt.events;
    let requests = || {
        events.iter().filter_map(|event| match event {
            Event::Request { https, host, .. } => Some((*https, host.as_str())),
            _ => None,
        })
    };
    let objects = events.iter().filter_map(|event| match event {
        Event::Lookup { object, result: Some(Ok(())) } => Some(object.as_str()),
        _ => None,
    });
    let hosts = |secure: bool| list(requests().filter(|(https, _)| *https == secure).map(|(_, host)| host));
    let (status, detail) = match name {
        StepName::Spec => (Status::Passed, format!("valid for the provider {}", attempt.provider)),
        _ if attempt.provider == "fake" => (Status::Skipped, "the provider has no server".to_owned()),
        _ if requests().next().is_none() => (Status::NotRun, String::new()),
        StepName::Credentials => match list(objects) {
            objects if objects.is_empty() => (Status::Skipped, "the spec refers to no object".to_owned()),
            objects => (Status::Passed, format!("read {objects}")),
        },
        StepName::Connection => {
            (Status::Passed, format!("reached {}", list(requests().map(|(_, host)| host))))
        }
        _ if hosts(true).is_empty() => {
            (Status::Skipped, "plain HTTP: the traffic is not encrypted".to_owned())
        }
        _ if hosts(false).is_empty() => (Status::Passed, format!("verified {}", hosts(true))),
        _ => (Status::Passed, format!("verified {}; plain HTTP to {}", hosts(true), hosts(false))),
    };
    step(name, status, &detail, "")
}

/// The step that failed or is unknown, or else the login.
fn last_step(attempt: &Attempt<'_>) -> Step {
    let error = match &attempt.ending {
        Ending::InvalidSpec(why) => return invalid_spec(why),
        Ending::Valid | Ending::Probed(None | Some(ProviderError::NotFound))
            if attempt.provider == "fake" =>
        {
            return step(StepName::Login, Status::Skipped, "the provider has no server", "");
        }
        Ending::Valid | Ending::Probed(None) => return accepted(""),
        Ending::Undetermined(why) => ProviderError::Retryable(why.clone()),
        Ending::Error(error) | Ending::Probed(Some(error)) => error.clone(),
    };
    let cause = error.to_string();
    let uses_metadata =
        matches!(attempt.events.last(), Some(Event::Request { host, .. }) if is_metadata(host));
    if uses_metadata || NO_IDENTITY.iter().any(|part| cause.contains(part)) {
        return no_identity(attempt.ambient_credentials, &cause);
    }
    match attempt.events.last() {
        Some(Event::Request { result: Some(Ok(response)), .. }) => rejected(attempt, &error, *response),
        Some(Event::Request { host, result: Some(Err(failure)), .. }) => unreachable(host, failure),
        Some(Event::Request { host, result: None, .. }) => unreachable(host, &HttpsError::Unreachable(cause)),
        Some(Event::InvalidTls) => step(
            StepName::Tls,
            Status::Failed,
            &cause,
            "correct the CA bundle, or the client certificate and its key",
        ),
        Some(Event::Lookup { object, result: Some(Err(why)) }) => unreadable(object, why),
        Some(Event::Lookup { object, result: None }) => unreadable(object, &cause),
        _ if matches!(attempt.ending, Ending::Undetermined(_) | Ending::Probed(_)) => unproven(&cause),
        // The provider stopped by itself: at a missing key of a Secret, for example.
        Some(Event::Lookup { object, .. }) if !cause.contains("URL") => {
            let fix = format!("check the keys and the content of {object}, and the spec's reference to it");
            step(StepName::Credentials, Status::Failed, &cause, &fix)
        }
        _ => invalid_spec(&cause),
    }
}

fn is_metadata(host: &str) -> bool {
    host.starts_with("169.254.")
}

fn no_identity(opted_in: bool, cause: &str) -> Step {
    let detail = "the store uses the operator's own cloud identity";
    if opted_in {
        let fix = "log in to the cloud, or run the check in a pod with the operator's ServiceAccount";
        return step(StepName::Credentials, Status::Unknown, &format!("{detail}: {cause}"), fix);
    }
    let fix = "if you trust the store's author, add --ambient-credentials to use yours";
    step(StepName::Credentials, Status::Unknown, detail, fix)
}

fn invalid_spec(cause: &str) -> Step {
    step(StepName::Spec, Status::Failed, cause, "correct the store's spec")
}

/// Only an object's absence is the store's fault. The operator may have permissions that the caller lacks.
fn unreadable(object: &str, why: &str) -> Step {
    let (status, fix) = match object {
        POD_TOKEN => (Status::Unknown, "see the store's status, or give it a serviceAccountRef".to_owned()),
        _ if why.ends_with("not found") => {
            (Status::Failed, format!("create {object}, or correct the reference"))
        }
        _ => (Status::Unknown, format!("run the check as a user who can use {object}")),
    };
    step(StepName::Credentials, status, &format!("cannot read {object}: {why}"), &fix)
}

fn unreachable(host: &str, failure: &HttpsError) -> Step {
    let cause = format!("{host}: {failure}");
    if matches!(failure, HttpsError::Invalid(_)) {
        return step(
            StepName::Spec,
            Status::Failed,
            &cause,
            "correct the address, or this machine's proxy variables",
        );
    }
    if let Some((_, fix)) = TLS_FIXES.iter().find(|(part, _)| cause.contains(part)) {
        return step(StepName::Tls, Status::Failed, &cause, fix);
    }
    // Services resolve only inside the cluster, as NAME, NAME.NAMESPACE or NAME.NAMESPACE.svc.
    let name = host.split(':').next().unwrap_or_default().trim_end_matches('.');
    let may_be_service = name.matches('.').count() < 2 || name.ends_with(".svc") || name.contains(".svc.");
    let (status, fix) = match cause.contains("dns error") {
        true if may_be_service => {
            (Status::Unknown, "correct the host name or, for a Service, run the check in a pod")
        }
        true => (Status::Failed, "correct the host name"),
        false => (
            Status::Failed,
            "check the address, that the server runs, and the firewalls and proxies on the way",
        ),
    };
    step(StepName::Connection, status, &cause, fix)
}

/// The server responded, and the provider returned an error.
fn rejected(attempt: &Attempt<'_>, error: &ProviderError, response: Response) -> Step {
    let (cause, status) = (error.to_string(), response.status);
    let failed = |fix: &str| step(StepName::Login, Status::Failed, &cause, fix);
    let wrong_credentials = || failed(&login_fix(attempt));
    if response.wants_tls {
        let cause = "the server expects TLS, and the address starts with http://";
        return step(StepName::Tls, Status::Failed, cause, "change the address to https://");
    }
    if status == 429 || 500 <= status {
        return step(
            StepName::Login,
            Status::Unknown,
            &cause,
            "check the server's health, then run the check again",
        );
    }
    let is_auth = matches!(error, ProviderError::Auth(_));
    match attempt.ending {
        _ if status == 401 => wrong_credentials(),
        _ if attempt.provider == "crd" && (status == 404 || cause.contains("is not registered")) => {
            failed("correct the store's resource or server; kubectl api-resources lists the kinds")
        }
        _ if matches!(attempt.provider, "crd" | "kubernetes") && cause.contains("not allowed to get") => {
            failed("grant the store's identity the verb get on this resource, with a role and its binding")
        }
        Ending::Undetermined(_) => unproven(&cause),
        Ending::Probed(_) => {
            // A token endpoint has accepted the credentials already.
            let has_token = matches!(attempt.provider, "azurekv" | "gcpsm");
            let is_absent = *error == ProviderError::NotFound || cause.contains("no secret found");
            // AWS authorizes only requests whose signature is valid.
            let is_denied =
                (has_token && status == 403) || (attempt.provider == "aws" && cause.contains("AccessDenied"));
            match attempt.provider {
                "webhook" => unproven(&format!("reading the key {PROBE_KEY} gave status {status}")),
                // It has logged in already, and rejects a key that is not a UUID without a request.
                "passbolt" if status == 200 => accepted(""),
                _ if is_absent => accepted(""),
                _ if is_denied => accepted(&format!(", but not for the key {PROBE_KEY}: {cause}")),
                _ if is_auth => wrong_credentials(),
                _ => unproven(&cause),
            }
        }
        _ if is_auth => wrong_credentials(),
        _ => failed(
            "check that the address leads to the right service, and the store's paths and login settings",
        ),
    }
}

/// The advice for rejected credentials. A ServiceAccount's token is new, so renewing it cannot help.
fn login_fix(attempt: &Attempt<'_>) -> String {
    let account = attempt.events.iter().find_map(|event| match event {
        Event::Lookup { object, .. } if object.starts_with("ServiceAccount ") => Some(object),
        _ => None,
    });
    match account {
        Some(account) if attempt.provider == "vault" => format!(
            "check that the role is bound to {account} and its audience; a Kubernetes login also needs \
             system:auth-delegator for the server's token reviewer or, without one, for this account"
        ),
        Some(account) => {
            format!(
                "check that the server trusts this cluster's tokens, and allows {account} and its audience"
            )
        }
        None => "renew the credentials, and check the role or policy that the store names".to_owned(),
    }
}

fn accepted(remark: &str) -> Step {
    step(StepName::Login, Status::Passed, &format!("the server accepted the credentials{remark}"), "")
}

fn unproven(cause: &str) -> Step {
    step(
        StepName::Login,
        Status::Unknown,
        cause,
        "read a real key through an ExternalSecret, and see its status",
    )
}

/// The distinct items, sorted.
fn list<'a>(items: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(items.collect::<std::collections::BTreeSet<_>>()).join(", ")
}

fn step(name: StepName, status: Status, detail: &str, fix: &str) -> Step {
    Step { name, status, detail: detail.to_owned(), fix: fix.to_owned() }
}
