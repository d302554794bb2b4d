//! Log lines as JSON objects, with the field names of ESO's logger.

use std::fmt;

use coffer_runtime::clock::SystemClock;
use coffer_types::time::{Clock as _, Timestamp};
use serde_json::{Map, Value, json};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// The kinds that have a controller, whose name is the kind in lower case.
const KINDS: [&str; 7] = [
    "ExternalSecret",
    "SecretStore",
    "ClusterSecretStore",
    "ClusterExternalSecret",
    "PushSecret",
    "ClusterPushSecret",
    "GeneratorState",
];

/// The fields in which controllers name their object, as `[KIND/][NAMESPACE/]NAME`.
const OBJECT_FIELDS: [&str; 4] = ["external_secret", "push_secret", "store", "state"];

/// The JSON log format. The variants differ in how they encode the time in the field `ts`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Json {
    Epoch,
    Millis,
    Nanos,
    Iso8601,
    Rfc3339,
    Rfc3339Nano,
}

impl Json {
    /// Selects the format by zap's name for a time encoding. As in zap, an unknown name means seconds since the epoch.
    pub(crate) fn with_times(encoding: &str) -> Self {
        match encoding {
            "millis" => Self::Millis,
            "nanos" => Self::Nanos,
            "iso8601" | "ISO8601" => Self::Iso8601,
            "rfc3339" | "RFC3339" => Self::Rfc3339,
            "rfc3339nano" | "RFC3339Nano" => Self::Rfc3339Nano,
            _ => Self::Epoch,
        }
    }

    /// Formats a message for the user as a line of the logger `setup`.
    pub(super) fn message(self, level: Level, message: &str) -> String {
        let message = message.strip_prefix("coffer: ").unwrap_or(message);
        let fields = Map::from_iter([("msg".to_owned(), message.into())]);
        self.line(SystemClock::new().now(), level, "setup", None, fields)
    }

    /// Formats one event as a JSON object that starts with `level`, `ts`, `logger` and `msg`.
    fn line(
        self,
        now: Timestamp,
        level: Level,
        logger: &str,
        controller: Option<&str>,
        mut fields: Map<String, Value>,
    ) -> String {
        let mut logger = logger.to_owned();
        let kind = KINDS.iter().find(|kind| controller.is_some_and(|it| kind.eq_ignore_ascii_case(it)));
        if let Some(kind) = kind {
            logger = format!("controllers.{kind}");
            fields.insert("controller".to_owned(), controller.into());
            fields.insert("controllerKind".to_owned(), (*kind).into());
            add_name_and_namespace(&mut fields);
        }

        let level = if level == Level::TRACE { Level::DEBUG } else { level }.as_str().to_lowercase();
        let head = [("level", level.into()), ("ts", self.time(now)), ("logger", logger.into())];
        let head = head.into_iter().chain([("msg", fields.remove("msg").unwrap_or_else(|| "".into()))]);
        let rest = fields.iter().filter(|(name, _)| !["level", "ts", "logger"].contains(&name.as_str()));

        let members = head.chain(rest.map(|(name, value)| (name.as_str(), value.clone())));
        let members: Vec<String> = members.map(|(name, value)| format!("{}:{value}", json!(name))).collect();
        format!("{{{}}}", members.join(","))
    }

    fn time(self, now: Timestamp) -> Value {
        match self {
            Self::Epoch => json!(now.as_microsecond() as f64 / 1e6),
            Self::Millis => json!(now.as_microsecond() as f64 / 1e3),
            Self::Nanos => json!(i64::try_from(now.as_nanosecond()).unwrap_or(i64::MAX)),
            Self::Iso8601 => json!(format!("{now:.3}")),
            Self::Rfc3339 => json!(format!("{now:.0}")),
            Self::Rfc3339Nano => json!(now.to_string()),
        }
    }
}

/// Adds the fields `name` and `namespace` of the object that a controller's event is about, unless they are set.
fn add_name_and_namespace(fields: &mut Map<String, Value>) {
    let object = OBJECT_FIELDS.iter().find_map(|field| Some(fields.get(*field)?.as_str()?.to_owned()));
    let path = object.iter().flat_map(|object| object.rsplit('/'));
    // A kind has capitals, so no name or namespace is mistaken for one.
    let path = path.filter(|part| !KINDS.contains(part));
    for (field, value) in ["name", "namespace"].into_iter().zip(path) {
        fields.entry(field).or_insert(value.into());
    }
}

impl<S, N> FormatEvent<S, N> for Json
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let metadata = event.metadata();
        let mut fields = Fields(Map::new());
        event.record(&mut fields);

        let now = SystemClock::new().now();
        let controller = coffer_runtime::queue::current_controller();
        writeln!(writer, "{}", self.line(now, *metadata.level(), metadata.target(), controller, fields.0))
    }
}

/// Collects the fields of an event, and renames `message` and `why` to ESO's `msg` and `error`.
struct Fields(Map<String, Value>);

impl Fields {
    fn add(&mut self, field: &Field, value: impl Into<Value>) {
        let name = match field.name() {
            "message" => "msg",
            "why" if !self.0.contains_key("error") => "error",
            name => name,
        };
        self.0.insert(name.to_owned(), value.into());
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value);
    }
}
