//! Reads from an API server's metrics which configuration it has loaded.

const CONFIG_INFO: &str = "apiserver_encryption_config_controller_last_config_info";
const LAST_RELOAD: &str = "apiserver_encryption_config_controller_automatic_reload_last_timestamp_seconds";
const TRANSFORMATIONS: &str = "apiserver_storage_transformation_operations_total";
const STARTED: &str = "process_start_time_seconds";

/// The evidence in one response of `/metrics`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proof {
    /// The hash of the loaded file; empty if it is unknown.
    pub loaded_hash: String,
    /// The hash of the server's identity; empty if it is unknown.
    pub server: String,
}

impl Proof {
    /// Evaluates `metrics` for a file that has had `hash` since the Unix time `changed_at`.
    ///
    /// Older servers publish no hash. For them, a successful reload or a start after the change is the proof.
    pub fn read(metrics: &str, hash: &str, changed_at: i64) -> Self {
        if let Some(info) = samples(metrics, CONFIG_INFO).next() {
            return Self {
                loaded_hash: label(info, "hash").to_owned(),
                server: label(info, "apiserver_id_hash").to_owned(),
            };
        }
        let reloads = samples(metrics, LAST_RELOAD).filter(|sample| label(sample, "status") == "success");
        // A server that was started without a configuration counts no transformations.
        let starts = samples(metrics, STARTED).filter(|_| samples(metrics, TRANSFORMATIONS).next().is_some());
        let mut times =
            reloads.chain(starts).filter_map(|sample| sample.rsplit(' ').next()?.parse::<f64>().ok());
        let loaded = times.any(|time| (changed_at + 1) as f64 <= time);
        Self { loaded_hash: if loaded { hash.to_owned() } else { String::new() }, server: String::new() }
    }
}

/// The labels and value of each sample of a metric.
fn samples<'a>(metrics: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    metrics
        .lines()
        .filter_map(move |line| line.strip_prefix(name))
        .filter(|rest| rest.starts_with(['{', ' ']))
}

fn label<'a>(sample: &'a str, name: &str) -> &'a str {
    let mut pairs = sample.split(['{', ',', '}']);
    pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"')).unwrap_or_default()
}
