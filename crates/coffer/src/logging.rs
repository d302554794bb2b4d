//! Sets up logging to standard error, as text or as JSON.

mod json;

use std::io::Write as _;
use std::sync::OnceLock;

use tracing::{Level, Metadata};
use tracing_subscriber::filter::{EnvFilter, FilterFn, LevelFilter, filter_fn};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, Registry};

pub(crate) use self::json::Json;

/// The JSON format of the log. It stays unset if the log is plain text.
static JSON: OnceLock<Json> = OnceLock::new();

/// Starts logging to standard error. `COFFER_LOG` takes precedence over `level`, and `level` over the count of `-v`.
pub(crate) fn start(verbose: u8, level: Option<&str>, json: Option<Json>) {
    if let Some(json) = json {
        JSON.get_or_init(|| json);
    }
    let filter = EnvFilter::try_from_env("COFFER_LOG")
        .unwrap_or_else(|_| level.map_or_else(|| for_verbosity(verbose), at_level));
    tracing_subscriber::registry().with(output_layer(filter)).init();
}

/// Writes a message for the user at any log level, in the format of the log.
pub(crate) fn message(level: Level, message: &str) {
    let json = JSON.get().map(|json| json.message(level, message));
    // If standard error is closed, there is nowhere to report that.
    let _ = writeln!(std::io::stderr(), "{}", json.as_deref().unwrap_or(message));
}

/// Returns the filter for `verbose` occurrences of `-v`.
fn for_verbosity(verbose: u8) -> EnvFilter {
    let level = match verbose {
        0 => "warn",
        1 => "info",
        2 => "debug",
        _ => "trace",
    };
    at_level(level)
}

/// Returns a filter that logs Coffer's crates at `level`, and all others from warnings up.
fn at_level(level: &str) -> EnvFilter {
    // Libraries log request paths and similar details, so only `COFFER_LOG` can make them more verbose.
    EnvFilter::new(format!("warn,{}", own_crates(level)))
}

/// Builds the layer that formats events and writes them to standard error.
fn output_layer(filter: EnvFilter) -> impl Layer<Registry> + Send + Sync {
    let bodies = without_bodies(filter.max_level_hint());
    let layer = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    let layer = match JSON.get() {
        Some(json) => layer.event_format(*json).boxed(),
        None => {
            layer.with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr())).with_target(false).boxed()
        }
    };
    layer.with_filter(filter).with_filter(bodies)
}

/// Passes every event up to `max_level`, except from the modules that print HTTP bodies.
///
/// The filter has to declare its highest level. Otherwise the spans of every library are built and then discarded,
/// which costs a tenth of the server's time.
fn without_bodies(max_level: Option<LevelFilter>) -> FilterFn<impl Fn(&Metadata<'_>) -> bool> {
    let max_level = max_level.unwrap_or(LevelFilter::TRACE);
    filter_fn(move |metadata| *metadata.level() <= max_level && !prints_bodies(metadata.target()))
        .with_max_level_hint(max_level)
}

/// Whether a library's module is known to print what it sends or receives. Such a module is
/// silent at every level, whatever `COFFER_LOG` says: a body may be a Secret.
fn prints_bodies(target: &str) -> bool {
    // The Kubernetes client logs a whole response as a warning if it cannot decode it.
    target.starts_with("kube_client") || target.contains("tungstenite")
}

/// Returns the filter directives that set Coffer's own crates to `level`.
fn own_crates(level: &str) -> String {
    ["", "_server", "_store", "_operator", "_trace", "_providers", "_node", "_runtime", "_config", "_keys"]
        .map(|name| format!("coffer{name}={level}"))
        .join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// While a subscriber exists, its level affects `enabled!` on every thread.
    static SUBSCRIBER: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

    /// Libraries open spans for every request. Those must cost nothing at a level that is not logged.
    #[test]
    fn what_is_not_logged_is_not_built() {
        let _alone = SUBSCRIBER.lock();
        for (filter, expected) in [
            (for_verbosity(0), LevelFilter::WARN),
            (for_verbosity(1), LevelFilter::INFO),
            (for_verbosity(2), LevelFilter::DEBUG),
            (for_verbosity(3), LevelFilter::TRACE),
            (EnvFilter::new("error"), LevelFilter::ERROR),
        ] {
            let subscriber = tracing_subscriber::registry().with(output_layer(filter));
            let hint = tracing::Subscriber::max_level_hint(&subscriber);
            assert_eq!(hint, Some(expected));
        }
        tracing::subscriber::with_default(
            tracing_subscriber::registry().with(output_layer(for_verbosity(0))),
            || {
                assert!(!tracing::enabled!(target: "h2::client", Level::TRACE));
                assert!(tracing::enabled!(target: "h2::client", Level::WARN));
            },
        );
    }

    #[test]
    fn modules_that_print_bodies_are_silent_whatever_is_asked_for() {
        let _alone = SUBSCRIBER.lock();
        let filter = EnvFilter::new("trace,kube_client=trace");
        tracing::subscriber::with_default(tracing_subscriber::registry().with(output_layer(filter)), || {
            assert!(!tracing::enabled!(target: "kube_client::client", Level::ERROR));
            assert!(tracing::enabled!(target: "coffer_runtime::list_watch", Level::TRACE));
        });
    }
}
