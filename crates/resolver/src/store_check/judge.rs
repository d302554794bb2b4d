//! Derives the result of each step of a store check from what the provider did and how it ended. Pure.
//!
//! Providers resolve credentials, connect and log in within one call, so the last thing that one did before an
//! error decides which step failed.

use std::sync::Arc;

use coffer_http::{CertificateFailure, ErrorKind, TlsFailure};
use coffer_providers::client::HANDSHAKE_ADVICE;
use coffer_providers::contract::{Cause, Diagnosis, FailureKind, Provider, ProviderError, Rejection};

use super::observe::{Event, Object, Response};
use super::{PROBE_KEY, Status, Step, StepName};

/// How the provider's try to log in to a store ended, during a store check.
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

/// Everything that was observed while the provider tried to log in.
pub(super) struct Attempt<'a> {
    /// `None` only with [`Ending::InvalidSpec`].
    pub(super) provider: Option<Arc<dyn Provider>>,
    pub(super) events: &'a [Event],
    pub(super) ending: Ending,
    pub(super) ambient_credentials: bool,
}

impl Attempt<'_> {
    fn has_server(&self) -> bool {
        self.provider.as_ref().is_none_or(|provider| provider.has_server())
    }

    /// Returns the cause of the provider's error.
    fn cause(&self) -> Option<Cause> {
        match &self.ending {
            Ending::Error(error) | Ending::Probed(Some(error)) => error.cause,
            _ => None,
        }
    }
}

/// Whether the check still has to read a test key, because the store at `address` has not responded to any request yet.
/// Without an address, any server counts.
pub(super) fn needs_probe(address: Option<&str>, events: &[Event]) -> bool {
    !events.iter().any(|event| match event {
        Event::Request { host, result: Some(Ok(_)), .. } => {
            address.is_none_or(|address| address.contains(host.as_str()))
        }
        _ => false,
    })
}

/// Returns the results of a store check's five steps: spec, credentials, connection, TLS and login. At most one has
/// failed or is unknown.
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

/// Evaluates a step before the one at which the check ended. It passes only if an event shows that it worked.
fn earlier_step(name: StepName, attempt: &Attempt<'_>) -> Step {
    let events = attempt.events;
    let requests = || {
        events.iter().filter_map(|event| match event {
            Event::Request { https, host, .. } => Some((*https, host.as_str())),
            _ => None,
        })
    };
    let objects = events.iter().filter_map(|event| match event {
        Event::Lookup { object, result: Some(Ok(())) } => Some(object.to_string()),
        _ => None,
    });
    let hosts = |secure: bool| list(requests().filter(|(https, _)| *https == secure).map(|(_, host)| host));

    let (status, detail) = match name {
        StepName::Spec => {
            let key = attempt.provider.as_ref().map_or("", |provider| provider.key());
            (Status::Passed, format!("valid for the provider {key}"))
        }
        _ if !attempt.has_server() => (Status::Skipped, "the provider has no server".to_owned()),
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

/// Returns the step at which the check of a store ended: the one that failed or is unknown, or else the login.
/// `attempt` has how the provider's login ended, and the requests and lookups of Kubernetes objects that it made.
fn last_step(attempt: &Attempt<'_>) -> Step {
    // Return at once for an invalid spec or a success. `Probed` means that the provider's validation did not contact
    // the store, so a test key was read instead, with the given error if any.
    let error = match &attempt.ending {
        Ending::InvalidSpec(why) => return invalid_spec(why),
        Ending::Valid | Ending::Probed(None | Some(ProviderError { kind: FailureKind::NotFound, .. }))
            if !attempt.has_server() =>
        {
            return step(StepName::Login, Status::Skipped, "the provider has no server", "");
        }
        Ending::Valid | Ending::Probed(None) => return accepted(""),
        Ending::Undetermined(why) => ProviderError::retryable(why.clone()),
        Ending::Error(error) | Ending::Probed(Some(error)) => error.clone(),
    };

    // The provider has failed. If it was asking for the machine's cloud identity, that says nothing about the store.
    let message = error.to_string();
    let uses_metadata =
        matches!(attempt.events.last(), Some(Event::Request { host, .. }) if is_metadata(host));
    if uses_metadata || attempt.cause() == Some(Cause::NoIdentity) {
        return no_identity(attempt.ambient_credentials, &message);
    }

    // Otherwise, its last action shows which step failed.
    match attempt.events.last() {
        Some(Event::Request { result: Some(Ok(response)), .. }) => rejected(attempt, &error, *response),
        Some(Event::Request { host, result: Some(Err(failure)), .. }) => {
            unreachable(host, failure.kind(), &failure.to_string())
        }
        Some(Event::Request { host, result: None, .. }) => unreachable(host, ErrorKind::Deadline, &message),
        Some(Event::InvalidTls) => step(
            StepName::Tls,
            Status::Failed,
            &message,
            "correct the CA bundle, or the client certificate and its key",
        ),
        Some(Event::Lookup { object, result: Some(Err(why)) }) => {
            unreadable(object, why.is_absent, &why.message)
        }
        Some(Event::Lookup { object, result: None }) => unreadable(object, false, &message),
        _ if matches!(attempt.ending, Ending::Undetermined(_) | Ending::Probed(_)) => unproven(&message),
        // The provider stopped by itself: at a missing key of a Secret, for example.
        Some(Event::Lookup { object, .. }) if attempt.cause() != Some(Cause::InvalidUrl) => {
            let fix = format!("check the keys and the content of {object}, and the spec's reference to it");
            step(StepName::Credentials, Status::Failed, &message, &fix)
        }
        _ => invalid_spec(&message),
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

/// The result if the provider could not read `object`. Only its absence is a failure, because the operator may have
/// permissions that the caller lacks.
fn unreadable(object: &Object, is_absent: bool, why: &str) -> Step {
    let (status, fix) = match object {
        Object::PodToken => {
            (Status::Unknown, "see the store's status, or give it a serviceAccountRef".to_owned())
        }
        _ if is_absent => (Status::Failed, format!("create {object}, or correct the reference")),
        _ => (Status::Unknown, format!("run the check as a user who can use {object}")),
    };
    step(StepName::Credentials, status, &format!("cannot read {object}: {why}"), &fix)
}

/// The result if a request to `host` got no response.
fn unreachable(host: &str, kind: ErrorKind, failure: &str) -> Step {
    let cause = format!("{host}: {failure}");
    if matches!(kind, ErrorKind::InvalidRequest | ErrorKind::InvalidProxy) {
        return step(
            StepName::Spec,
            Status::Failed,
            &cause,
            "correct the address, or this machine's proxy variables",
        );
    }
    if let Some(fix) = tls_fix(kind) {
        return step(StepName::Tls, Status::Failed, &cause, fix);
    }

    // Services resolve only inside the cluster, as NAME, NAME.NAMESPACE or NAME.NAMESPACE.svc.
    let name = host.split(':').next().unwrap_or_default().trim_end_matches('.');
    let may_be_service = name.matches('.').count() < 2 || name.ends_with(".svc") || name.contains(".svc.");
    let (status, fix) = match kind {
        ErrorKind::Dns if may_be_service => {
            (Status::Unknown, "correct the host name or, for a Service, run the check in a pod")
        }
        ErrorKind::Dns => (Status::Failed, "correct the host name"),
        _ => (
            Status::Failed,
            "check the address, that the server runs, and the firewalls and proxies on the way",
        ),
    };
    step(StepName::Connection, status, &cause, fix)
}

fn tls_fix(kind: ErrorKind) -> Option<&'static str> {
    Some(match kind {
        ErrorKind::Certificate(failure) => match failure {
            CertificateFailure::UnknownIssuer => {
                "set caBundle or caProvider to the CA that signed the server's certificate"
            }
            CertificateFailure::WrongName => "use a host name that the server's certificate lists",
            CertificateFailure::Expired => "renew the server's certificate, or correct this machine's clock",
            _ => "check the server's certificate chain, and caBundle or caProvider",
        },
        ErrorKind::Tls(failure) => match failure {
            TlsFailure::NotTls => "the port does not serve TLS: correct the port or the scheme",
            TlsFailure::HandshakeAlert => HANDSHAKE_ADVICE,
            TlsFailure::Alert => "check the client certificate, and that the server allows TLS 1.2 or 1.3",
            TlsFailure::Incompatible => "enable TLS 1.2 or 1.3 on the server",
            _ => "check that the port serves TLS",
        },
        _ => return None,
    })
}

/// The result if the server responded, and the provider then returned an error.
fn rejected(attempt: &Attempt<'_>, error: &ProviderError, response: Response) -> Step {
    let cause = error.to_string();
    let status = response.status;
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

    let rejection = Rejection::new(status, attempt.cause(), matches!(attempt.ending, Ending::Probed(_)));
    let own = attempt.provider.as_ref().and_then(|provider| provider.diagnosis(rejection));
    match own.or_else(|| general_diagnosis(rejection, error)) {
        _ if status == 401 => wrong_credentials(),
        Some(Diagnosis::Failed(fix)) => failed(fix),
        Some(Diagnosis::Accepted) => accepted(""),
        Some(Diagnosis::KeyDenied) => accepted(&format!(", but not for the key {PROBE_KEY}: {cause}")),
        Some(_) => unproven(&format!("reading the key {PROBE_KEY} gave status {status}")),
        None if matches!(error, ProviderError { kind: FailureKind::Auth, .. }) => wrong_credentials(),
        None if matches!(attempt.ending, Ending::Undetermined(_) | Ending::Probed(_)) => unproven(&cause),
        None => failed(
            "check that the address leads to the right service, and the store's paths and login settings",
        ),
    }
}

/// Interprets the failed read of the check's test key, for any provider. A server says whether a key exists or may be
/// read only after it has accepted the credentials.
fn general_diagnosis(rejection: Rejection, error: &ProviderError) -> Option<Diagnosis> {
    match (rejection.cause, error) {
        _ if !rejection.is_probe => None,
        (Some(Cause::NoSuchSecret), _) | (_, ProviderError { kind: FailureKind::NotFound, .. }) => {
            Some(Diagnosis::Accepted)
        }
        (Some(Cause::Forbidden), _) => Some(Diagnosis::KeyDenied),
        _ => None,
    }
}

/// The advice for rejected credentials. A ServiceAccount's token is new, so renewing it cannot help.
fn login_fix(attempt: &Attempt<'_>) -> String {
    let account = attempt.events.iter().find_map(|event| match event {
        Event::Lookup { object: account @ Object::ServiceAccount(_), .. } => Some(account.to_string()),
        _ => None,
    });
    match account {
        Some(account) => {
            let own = attempt.provider.as_ref().and_then(|provider| provider.account_advice(&account));
            own.unwrap_or_else(|| {
                format!("check that the server trusts this cluster's tokens, and allows {account} and its audience")
            })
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

/// Joins the distinct items with commas, in sorted order.
fn list(items: impl Iterator<Item = impl Into<String>>) -> String {
    Vec::from_iter(items.map(Into::into).collect::<std::collections::BTreeSet<String>>()).join(", ")
}

fn step(name: StepName, status: Status, detail: &str, fix: &str) -> Step {
    Step { name, status, detail: detail.to_owned(), fix: fix.to_owned() }
}
