//! Reads from an API server's metrics which configuration it has loaded.

use std::collections::BTreeMap;

use crate::rotation::kms::PluginKey;

const CONFIG_INFO: &str = "apiserver_encryption_config_controller_last_config_info";
const LAST_RELOAD: &str = "apiserver_encryption_config_controller_automatic_reload_last_timestamp_seconds";
const TRANSFORMATIONS: &str = "apiserver_storage_transformation_operations_total";
const KEY_ID_IN_STATUS: &str = "apiserver_envelope_encryption_key_id_hash_status_last_timestamp_seconds";
const KEY_ID_IN_USE: &str = "apiserver_envelope_encryption_key_id_hash_last_timestamp_seconds";
const STARTED: &str = "process_start_time_seconds";
/// The seconds by which a load must follow a change of the file to prove that it read the new content.
/// Both times are rounded down to whole seconds, so a difference of two leaves at least one between them.
const MARGIN_SECONDS: i64 = 2;

/// Which encryption file an API server has loaded, according to one response of `/metrics`.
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
        let metrics = Metrics::parse(metrics);
        let proven = metrics.proves(hash, changed_at).then(|| hash.to_owned());
        Self { loaded_hash: metrics.hash.or(proven).unwrap_or_default(), server: metrics.server }
    }
}

/// What one response of `/metrics` shows about a server's process and configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metrics {
    /// The hash of the server's identity; empty if it is unknown.
    pub server: String,
    /// The start of the process in Unix microseconds; 0 if it is unknown.
    pub started_micros: i64,
    /// The hash of the loaded file. Servers before 1.34 publish none.
    pub hash: Option<String>,
    /// The time at which a configuration was last loaded, in Unix seconds.
    pub loaded_at: Option<i64>,
    /// The key with which the server writes through each KMS v2 plugin.
    pub(in crate::rotation) plugin_keys: Vec<PluginKey>,
}

impl Metrics {
    /// Parses the text format of Prometheus.
    pub fn parse(metrics: &str) -> Self {
        let info = samples(metrics, CONFIG_INFO).next();
        let named = info.or_else(|| samples(metrics, LAST_RELOAD).next());
        let started = samples(metrics, STARTED).find_map(value);
        let reloads = samples(metrics, LAST_RELOAD).filter(|sample| label(sample, "status") == "success");
        // A server that was started without a configuration counts no transformations.
        let first_load = started.filter(|_| samples(metrics, TRANSFORMATIONS).next().is_some());

        Self {
            server: named.map(|sample| label(sample, "apiserver_id_hash")).unwrap_or_default().to_owned(),
            started_micros: started.map_or(0, |seconds| (seconds * 1e6) as i64),
            hash: info.map(|sample| label(sample, "hash").to_owned()),
            loaded_at: reloads.filter_map(value).chain(first_load).map(|seconds| seconds as i64).max(),
            plugin_keys: plugin_keys(metrics),
        }
    }

    /// Whether the server shows that it has loaded any encryption configuration.
    pub(super) fn has_configuration(&self) -> bool {
        self.hash.is_some() || self.loaded_at.is_some()
    }

    /// Whether the server has loaded the file that has had `hash` since the Unix time `changed_at`.
    pub(super) fn proves(&self, hash: &str, changed_at: i64) -> bool {
        match &self.hash {
            Some(loaded) => loaded == hash,
            None => self.loaded_at.is_some_and(|at| changed_at + MARGIN_SECONDS <= at),
        }
    }

    /// Whether the server's last load of its encryption file was too close to the file's change to show which came
    /// first, and enough time has passed for a change at `now` to be clearly later.
    ///
    /// The server may have the file already. It then reloads, and so proves it, only if the bytes change.
    pub fn is_ambiguous(&self, changed_at: i64, now: i64) -> bool {
        let is_close = |at: i64| {
            (changed_at - MARGIN_SECONDS..changed_at + MARGIN_SECONDS).contains(&at)
                && at + MARGIN_SECONDS < now
        };
        self.hash.is_none() && self.loaded_at.is_some_and(is_close)
    }
}

/// How many Secrets a server has stored since its start. A server without a configuration counts none.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::rotation) struct SecretWrites {
    pub(in crate::rotation) encrypted: u64,
    pub(in crate::rotation) plaintext: u64,
}

impl SecretWrites {
    /// Reads the counts from the text format of Prometheus. Older servers do not name the resource: all their
    /// encryptions count, and none of their plaintext, which may be of a resource that a rule exempts.
    pub(in crate::rotation) fn parse(metrics: &str) -> Self {
        let mut writes = Self::default();
        for sample in samples(metrics, TRANSFORMATIONS) {
            if (label(sample, "transformation_type"), label(sample, "status")) != ("to_storage", "OK") {
                continue;
            }
            let count = value(sample).unwrap_or_default() as u64;
            // An encryption is also counted under the name of its key, which is ignored.
            match (label(sample, "resource"), label(sample, "transformer_prefix")) {
                ("secrets" | "", prefix) if prefix.starts_with("k8s:enc:") => writes.encrypted += count,
                ("secrets", "" | "identity") => writes.plaintext += count,
                _ => {}
            }
        }
        writes
    }
}

/// Whether the server of `metrics` has encrypted or decrypted a value with a KMS plugin.
pub(in crate::rotation) fn shows_kms(metrics: &str) -> bool {
    samples(metrics, TRANSFORMATIONS)
        .any(|sample| label(sample, "transformer_prefix").starts_with("k8s:enc:kms:"))
}

/// The key ID with which the server writes through each plugin: that of the latest status or write.
///
/// A server keeps the series of earlier key IDs, and keeps writing with the old key if it cannot use the new one.
fn plugin_keys(metrics: &str) -> Vec<PluginKey> {
    let writes =
        samples(metrics, KEY_ID_IN_USE).filter(|sample| label(sample, "transformation_type") == "to_storage");

    let mut newest: BTreeMap<&str, (f64, &str)> = BTreeMap::new();
    for sample in samples(metrics, KEY_ID_IN_STATUS).chain(writes) {
        let Some(time) = value(sample) else { continue };
        let seen = (time, label(sample, "key_id_hash"));
        let latest = newest.entry(label(sample, "provider_name")).or_insert(seen);
        if latest.0 < time {
            *latest = seen;
        }
    }

    let describe = |(provider, (_, hash)): (&str, (f64, &str))| PluginKey {
        provider: provider.to_owned(),
        key_id_hash: hash.to_owned(),
    };
    newest.into_iter().map(describe).collect()
}

fn value(sample: &str) -> Option<f64> {
    sample.rsplit(' ').next()?.parse().ok()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_id_of_a_plugin_is_that_of_its_last_status_or_write() {
        let status = |hash: &str, time: &str| {
            format!(
                "{KEY_ID_IN_STATUS}{{apiserver_id_hash=\"a\",key_id_hash=\"{hash}\",provider_name=\"bao\"}} {time}\n"
            )
        };
        let used = |direction: &str, time: &str| {
            format!(
                "{KEY_ID_IN_USE}{{key_id_hash=\"old\",provider_name=\"bao\",transformation_type=\"{direction}\"}} {time}\n"
            )
        };
        let rotated = status("new", "1.80000006e+09") + &status("old", "1.8e+09");

        for (more, expected) in [
            (String::new(), "new"),
            (used("to_storage", "1.80000005e+09"), "new"),
            (used("from_storage", "1.80000007e+09"), "new"),
            (used("to_storage", "1.80000007e+09"), "old"),
        ] {
            let wanted = PluginKey { provider: "bao".to_owned(), key_id_hash: expected.to_owned() };
            assert_eq!(Metrics::parse(&(rotated.clone() + &more)).plugin_keys, [wanted], "{more}");
        }
    }
}
