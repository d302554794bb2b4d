//! `metav1.Status`, the form in which every error leaves the API server.

use std::borrow::Cow;
use std::fmt;

use crate::Value;
use crate::go::quote::go_quote;

/// The outcome of a request as the client receives it, usually a failure.
///
/// `message` and `details` go to the client and never hold secret bytes;
/// `internal` goes to the log only and never holds them either.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Status {
    /// HTTP status code.
    pub code: u16,
    /// Machine-readable reason such as `NotFound`; "" where upstream sends none.
    pub reason: Cow<'static, str>,
    /// The human-readable description.
    pub message: String,
    /// The object that the failure concerns, and its causes.
    pub details: Option<Box<Details>>,
    /// `metadata.continue` of an expired list (410), else "".
    pub continue_token: String,
    /// A further message for the server's log, which is not sent to the client.
    pub internal: Option<String>,
}

/// The object that a [`Status`] concerns, and the causes of its failure: `metav1.StatusDetails`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Details {
    /// Name of the object.
    pub name: String,
    /// API group.
    pub group: String,
    /// The resource (plural), or the kind for `Invalid`.
    pub kind: String,
    /// UID of the object.
    pub uid: String,
    /// The individual causes, such as one per invalid field.
    pub causes: Vec<Cause>,
    /// Seconds after which a retry makes sense; 0 means unset.
    pub retry_after_seconds: i32,
}

/// One cause of a failure, such as an invalid field: `metav1.StatusCause`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Cause {
    /// Machine-readable reason.
    pub reason: String,
    /// The human-readable description of this cause.
    pub message: String,
    /// The path of the field that caused the failure, or "".
    pub field: String,
}

impl Status {
    /// Creates a status without details.
    pub fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        Self { code, reason: Cow::Borrowed(reason), message: message.into(), ..Self::default() }
    }

    /// Creates a 400 `BadRequest`.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    /// Creates a 401 `Unauthorized`.
    pub fn unauthorized() -> Self {
        Self::new(401, "Unauthorized", "Unauthorized")
    }

    /// Creates a 403 with the message `<resource>.<group> "<name>" is forbidden: <why>`. Empty parts are omitted.
    pub fn forbidden(group: &str, resource: &str, name: &str, why: impl fmt::Display) -> Self {
        let qualified = qualified(group, resource);
        let message = match (qualified.is_empty(), name.is_empty()) {
            (true, _) => format!("forbidden: {why}"),
            (false, true) => format!("{qualified} is forbidden: {why}"),
            (false, false) => format!("{qualified} {} is forbidden: {why}", go_quote(name)),
        };
        Self::new(403, "Forbidden", message).about(group, resource, name)
    }

    /// Creates a 404 with the message `<resource> "<name>" not found`.
    pub fn not_found(group: &str, resource: &str, name: &str) -> Self {
        Self::new(404, "NotFound", format!("{} {} not found", qualified(group, resource), go_quote(name)))
            .about(group, resource, name)
    }

    /// Creates a 405 for a verb that a resource does not support.
    pub fn method_not_allowed(group: &str, resource: &str, verb: &str) -> Self {
        let what = qualified(group, resource);
        Self::new(405, "MethodNotAllowed", format!("{verb} is not supported on resources of kind \"{what}\""))
            .about(group, resource, "")
    }

    /// Creates a 409 with the message `<resource> "<name>" already exists`.
    pub fn already_exists(group: &str, resource: &str, name: &str) -> Self {
        Self::new(
            409,
            "AlreadyExists",
            format!("{} {} already exists", qualified(group, resource), go_quote(name)),
        )
        .about(group, resource, name)
    }

    /// Creates a 409 with the message `Operation cannot be fulfilled on <resource> "<name>": <why>`.
    pub fn conflict(group: &str, resource: &str, name: &str, why: impl fmt::Display) -> Self {
        let what = qualified(group, resource);
        Self::new(
            409,
            "Conflict",
            format!("Operation cannot be fulfilled on {what} {}: {why}", go_quote(name)),
        )
        .about(group, resource, name)
    }

    /// Creates a 410 `Expired`, for a resource version or continue token that is too old.
    pub fn expired(message: impl Into<String>) -> Self {
        Self::new(410, "Expired", message)
    }

    /// Creates a 500 with the message `Internal error occurred: <why>`.
    pub fn internal(why: impl fmt::Display) -> Self {
        let why = why.to_string();
        let mut status = Self::new(500, "InternalError", format!("Internal error occurred: {why}"));
        status.details = Some(Box::new(Details {
            causes: vec![Cause { message: why, ..Cause::default() }],
            ..Details::default()
        }));
        status
    }

    /// Creates a 500 with an empty reason, as upstream reports an error that is not an API error.
    pub fn plain(message: impl Into<String>) -> Self {
        Self::new(500, "", message)
    }

    /// Sets the group, kind and name of the object that the failure concerns.
    pub fn about(mut self, group: &str, kind: &str, name: &str) -> Self {
        let details = self.details.get_or_insert_default();
        details.group = group.to_owned();
        details.kind = kind.to_owned();
        details.name = name.to_owned();
        self
    }

    /// Adds a cause to the details. `field` is the path of the field at fault, or "".
    pub fn with_cause(mut self, reason: &str, message: impl Into<String>, field: &str) -> Self {
        self.details.get_or_insert_default().causes.push(Cause {
            reason: reason.to_owned(),
            message: message.into(),
            field: field.to_owned(),
        });
        self
    }

    /// Sets after how many seconds a retry makes sense.
    pub fn retry_after(mut self, seconds: i32) -> Self {
        self.details.get_or_insert_default().retry_after_seconds = seconds;
        self
    }

    /// Sets the message that is only logged, and not sent to the client.
    pub fn with_internal(mut self, text: impl Into<String>) -> Self {
        self.internal = Some(text.into());
        self
    }

    /// Converts the status to an object with `apiVersion` and `kind`, which any codec can encode.
    pub fn to_value(&self) -> Value {
        let mut value = Value::from([("kind", "Status"), ("apiVersion", "v1")]);
        value.set(&["metadata"], Value::object());
        value.set_str(&["metadata", "continue"], &self.continue_token);
        value.set(&["status"], if self.code < 400 { "Success" } else { "Failure" });
        value.set_str(&["message"], &self.message);
        value.set_str(&["reason"], &self.reason);
        if let Some(details) = &self.details {
            value.set(&["details"], details.to_value());
        }
        value.set(&["code"], i64::from(self.code));
        value
    }
}

impl Details {
    fn to_value(&self) -> Value {
        let mut value = Value::object();
        value.set_str(&["name"], &self.name);
        value.set_str(&["group"], &self.group);
        value.set_str(&["kind"], &self.kind);
        value.set_str(&["uid"], &self.uid);
        if !self.causes.is_empty() {
            let causes = self.causes.iter().map(|cause| {
                let mut value = Value::object();
                value.set_str(&["reason"], &cause.reason);
                value.set_str(&["message"], &cause.message);
                value.set_str(&["field"], &cause.field);
                value
            });
            value.set(&["causes"], causes.collect::<Vec<_>>());
        }
        if self.retry_after_seconds > 0 {
            value.set(&["retryAfterSeconds"], i64::from(self.retry_after_seconds));
        }
        value
    }
}

impl fmt::Display for Status {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Status {}

/// Joins a resource and its group, as in `deployments.apps`. A core resource has no suffix.
pub fn qualified(group: &str, resource: &str) -> String {
    if group.is_empty() { resource.to_owned() } else { format!("{resource}.{group}") }
}
