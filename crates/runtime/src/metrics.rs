//! Counters, gauges and histograms, and the Prometheus text format.
//!
//! There is no global state. The binary creates a registry and passes it to each component.
//!
//! The `prometheus` crate encodes the output. The series are stored here because its collectors cannot
//! take over counts that were made elsewhere ([`Family::replace`]).

mod labels;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use coffer_types::go::float::go_float;
use parking_lot::{Mutex, RwLock};
use prometheus::{TextEncoder, proto};

use self::labels::Labels;

/// The content type of [`Registry::render`].
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The default bounds of a histogram of seconds, Prometheus' own.
pub const SECONDS: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// controller-runtime's histogram bounds for queues and webhooks, in seconds. Go multiplies by ten repeatedly, and its
/// rounding is kept because a bound is part of its series' identity.
pub const DECADES: &[f64] = &[
    1e-8,
    1e-7,
    1e-6,
    9.999999999999999e-6,
    9.999999999999999e-5,
    0.001,
    0.01,
    0.1,
    1.0,
    10.0,
    100.0,
    1000.0,
];

/// All metric families of a process.
#[derive(Debug, Default)]
pub struct Registry {
    families: RwLock<BTreeMap<&'static str, Arc<Family>>>,
    collectors: RwLock<Vec<Collector>>,
}

struct Collector(Box<dyn Fn() + Send + Sync>);

impl std::fmt::Debug for Collector {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Collector")
    }
}

/// The Prometheus type of a metric.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Kind {
    /// A number that only increases.
    Counter,
    /// A number that can increase and decrease.
    Gauge,
    /// Counts of observations, in buckets with these upper bounds.
    Histogram(&'static [f64]),
}

/// One metric with all its label values.
#[derive(Debug)]
pub struct Family {
    name: &'static str,
    help: &'static str,
    kind: Kind,
    labels: &'static [&'static str],
    /// The series, sorted by their label values. Every request looks one up, so a lookup does not copy the values.
    series: Mutex<Vec<(Labels, Slot)>>,
}

// A panic loses at most one observation. Types that count their work stay unwind safe.
impl std::panic::RefUnwindSafe for Family {}

/// The numbers of a metric's series, shared so that a handle can change them without a lookup by labels.
type Shared = Arc<Mutex<Series>>;

/// The storage of one series. A controller has several series for each object, so a plain number takes no
/// allocation.
#[derive(Debug)]
enum Slot {
    Number(f64),
    Shared(Shared),
}

impl Slot {
    fn share(&mut self) -> &Shared {
        if let Self::Number(value) = *self {
            *self = Self::Shared(Arc::new(Mutex::new(Series { value, ..Series::default() })));
        }
        let Self::Shared(shared) = self else { unreachable!("it has just been shared") };
        shared
    }

    fn change(&mut self, change: impl FnOnce(&mut f64)) {
        match self {
            Self::Number(value) => change(value),
            Self::Shared(series) => change(&mut series.lock().value),
        }
    }

    fn read<T>(&self, read: impl FnOnce(&Series) -> T) -> T {
        match self {
            Self::Number(value) => read(&Series { value: *value, ..Series::default() }),
            Self::Shared(series) => read(&series.lock()),
        }
    }
}

#[derive(Debug, Clone, Default)]
struct Series {
    value: f64,
    count: u64,
    /// For each bound, the number of observations that are above the previous bound and not above this one.
    buckets: Vec<u64>,
}

impl Series {
    fn histogram(&self, bounds: &[f64]) -> proto::Histogram {
        let mut cumulative = 0;
        let buckets = bounds.iter().enumerate().map(|(index, bound)| {
            cumulative += self.buckets.get(index).unwrap_or(&0);
            let mut bucket = proto::Bucket::default();
            bucket.set_upper_bound(*bound);
            bucket.set_cumulative_count(cumulative);
            bucket
        });
        let mut histogram = proto::Histogram::default();
        histogram.set_bucket(buckets.collect());
        histogram.set_sample_count(self.count);
        histogram.set_sample_sum(self.value);
        histogram
    }

    fn observe(&mut self, bounds: &[f64], value: f64) {
        self.count += 1;
        self.value += value;
        self.buckets.resize(bounds.len(), 0);
        if let Some(at) = bounds.iter().position(|bound| value <= *bound) {
            self.buckets[at] += 1;
        }
    }
}

/// A handle to one series of a family, for hot paths. The series is looked up, and created, only at the first use.
///
/// Do not use it for a family whose series are removed or replaced: what the handle counts afterwards is not shown.
#[derive(Debug)]
pub struct One {
    family: Arc<Family>,
    labels: Labels,
    series: OnceLock<Shared>,
}

impl One {
    /// Adds `amount` to the series of a counter or gauge.
    pub fn add(&self, amount: f64) {
        self.series().lock().value += amount;
    }

    /// Adds an observation to a histogram.
    pub fn observe(&self, value: f64) {
        let Kind::Histogram(bounds) = self.family.kind else { return };
        self.series().lock().observe(bounds, value);
    }

    fn series(&self) -> &Shared {
        self.series.get_or_init(|| {
            let labels: Vec<&str> = self.labels.values().collect();
            self.family.with(&labels, |slot| slot.share().clone())
        })
    }
}

/// A snapshot of series that are counted elsewhere, for [`Family::replace`].
#[derive(Debug, Default)]
pub struct Counted(Vec<(Labels, Slot)>);

impl Counted {
    /// Adds a series of a counter or gauge.
    pub fn number(&mut self, labels: &[&str], value: f64) {
        self.0.push((Labels::new(labels), Slot::Number(value)));
    }

    /// Adds a series of a histogram. `buckets` has the cumulative count for each bound, and `count` and `sum` cover
    /// all observations.
    pub fn observed(&mut self, labels: &[&str], buckets: Vec<u64>, count: u64, sum: f64) {
        let mut before = 0;
        let each =
            buckets.into_iter().map(|up_to| up_to.saturating_sub(std::mem::replace(&mut before, up_to)));
        let series = Series { value: sum, count, buckets: each.collect() };
        self.0.push((Labels::new(labels), Slot::Shared(Arc::new(Mutex::new(series)))));
    }
}

impl Registry {
    /// Registers a counter, or returns the family that already has this name.
    pub fn counter(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &'static [&'static str],
    ) -> Arc<Family> {
        self.family(name, help, labels, Kind::Counter)
    }

    /// Registers a gauge, or returns the family that already has this name.
    pub fn gauge(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &'static [&'static str],
    ) -> Arc<Family> {
        self.family(name, help, labels, Kind::Gauge)
    }

    /// Registers a histogram, or returns the family that already has this name.
    pub fn histogram(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &'static [&'static str],
        bounds: &'static [f64],
    ) -> Arc<Family> {
        self.family(name, help, labels, Kind::Histogram(bounds))
    }

    /// Calls `collect` before each [`Registry::render`], to set gauges that must stay current even when the task
    /// that they describe is stuck.
    pub fn on_render(&self, collect: impl Fn() + Send + Sync + 'static) {
        self.collectors.write().push(Collector(Box::new(collect)));
    }

    /// Returns the present value of each series of the metric `name`, or nothing if it is not registered.
    pub fn values(&self, name: &str) -> Vec<f64> {
        let Some(family) = self.families.read().get(name).cloned() else { return Vec::new() };
        family.series.lock().iter().map(|(_, slot)| slot.read(|series| series.value)).collect()
    }

    /// Returns all metrics in the Prometheus text format.
    pub fn render(&self) -> String {
        self.collectors.read().iter().for_each(|collector| collector.0());
        let mut out = String::new();
        for family in self.families.read().values() {
            family.render(&mut out);
        }
        out
    }

    fn family(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &'static [&'static str],
        kind: Kind,
    ) -> Arc<Family> {
        let mut families = self.families.write();
        let new = || {
            // The metrics reference is generated from these lines.
            tracing::trace!(name, ?kind, labels = labels.join(", "), help, "registered a metric");
            Arc::new(Family { name, help, kind, labels, series: Mutex::default() })
        };
        families.entry(name).or_insert_with(new).clone()
    }
}

impl Family {
    /// Adds one to the series with these label values.
    pub fn increment(&self, labels: &[&str]) {
        self.add(labels, 1.0);
    }

    /// Adds `amount` to the series with these label values.
    pub fn add(&self, labels: &[&str], amount: f64) {
        self.with(labels, |slot| slot.change(|value| *value += amount));
    }

    /// Sets a gauge.
    pub fn set(&self, labels: &[&str], value: f64) {
        self.with(labels, |slot| slot.change(|old| *old = value));
    }

    /// Adds an observation to a histogram.
    pub fn observe(&self, labels: &[&str], value: f64) {
        let Kind::Histogram(bounds) = self.kind else { return };
        self.with(labels, |slot| slot.share().lock().observe(bounds, value));
    }

    /// Returns a handle to the series with these label values.
    pub fn one(self: &Arc<Self>, labels: &[&str]) -> One {
        One { family: Arc::clone(self), labels: Labels::new(labels), series: OnceLock::new() }
    }

    /// Returns the value of a series, which for a histogram is its sum. It is 0 for label values that were never
    /// used.
    pub fn value(&self, labels: &[&str]) -> f64 {
        let series = self.series.lock();
        position(&series, labels).map_or(0.0, |index| series[index].1.read(|series| series.value))
    }

    /// Drops the series for whose label values `gone` returns true.
    pub fn remove(&self, gone: impl Fn(&[String]) -> bool) {
        self.series.lock().retain(|(labels, _)| !gone(&Vec::from_iter(labels.values().map(str::to_owned))));
    }

    /// Drops the series whose first label values are `first`, without looking at the others.
    pub fn remove_starting_with(&self, first: &[&str]) {
        let mut series = self.series.lock();
        let (Ok(start) | Err(start)) = position(&series, first);
        let count = series[start..].iter().take_while(|(labels, _)| labels.starts_with(first)).count();
        series.drain(start..start + count);
    }

    /// Replaces all series with a snapshot of numbers that are counted elsewhere.
    pub fn replace(&self, Counted(mut series): Counted) {
        series.sort_by(|one, other| one.0.cmp(&other.0));
        *self.series.lock() = series;
    }

    fn with<T>(&self, labels: &[&str], access: impl FnOnce(&mut Slot) -> T) -> T {
        debug_assert_eq!(labels.len(), self.labels.len(), "{}", self.name);
        let mut series = self.series.lock();
        let index = position(&series, labels).unwrap_or_else(|index| {
            series.insert(index, (Labels::new(labels), Slot::Number(0.0)));
            index
        });
        access(&mut series[index].1)
    }

    fn render(&self, out: &mut String) {
        let metric = |(labels, slot): &(Labels, Slot)| slot.read(|series| self.metric(labels, series));
        let mut metrics: Vec<_> = self.series.lock().iter().map(metric).collect();
        if metrics.is_empty() {
            // As upstream, a metric without labels is always shown, and one with labels only once it has a series.
            if !self.labels.is_empty() {
                return;
            }
            metrics.push(self.metric(&Labels::new(&[]), &Series::default()));
        }

        let mut family = proto::MetricFamily::default();
        family.set_name(self.name.to_owned());
        family.set_help(self.help.to_owned());
        family.set_field_type(match self.kind {
            Kind::Counter => proto::MetricType::COUNTER,
            Kind::Gauge => proto::MetricType::GAUGE,
            Kind::Histogram(_) => proto::MetricType::HISTOGRAM,
        });
        family.set_metric(metrics);

        match (TextEncoder::new().encode_to_string(&[family]), self.kind) {
            (Ok(text), Kind::Histogram(bounds)) => out.push_str(&with_go_bounds(text, bounds)),
            (Ok(text), _) => out.push_str(&text),
            (Err(error), _) => tracing::warn!(metric = self.name, %error, "cannot encode a metric"),
        }
    }

    fn metric(&self, values: &Labels, series: &Series) -> proto::Metric {
        let labels = self.labels.iter().zip(values.values()).map(|(name, value)| {
            let mut label = proto::LabelPair::default();
            label.set_name((*name).to_owned());
            label.set_value(value.to_owned());
            label
        });

        let mut metric = proto::Metric::from_label(labels.collect());
        match self.kind {
            Kind::Counter => {
                let mut counter = proto::Counter::default();
                counter.set_value(series.value);
                metric.set_counter(counter);
            }
            Kind::Gauge => {
                let mut gauge = proto::Gauge::default();
                gauge.set_value(series.value);
                metric.set_gauge(gauge);
            }
            Kind::Histogram(bounds) => metric.set_histogram(series.histogram(bounds)),
        }
        metric
    }
}

/// Rewrites the `le` labels in Go's spelling (`5e-06`, not `0.000005`), because a bound is part of a series'
/// identity.
fn with_go_bounds(text: String, bounds: &[f64]) -> String {
    let spellings = bounds.iter().map(|bound| (bound.to_string(), go_float(*bound)));
    spellings
        .filter(|(rust, go)| rust != go)
        .fold(text, |text, (rust, go)| text.replace(&format!("le=\"{rust}\"}}"), &format!("le=\"{go}\"}}")))
}

/// Returns the index of the series with these label values, or else the index at which to insert it.
fn position(series: &[(Labels, Slot)], labels: &[&str]) -> Result<usize, usize> {
    series.binary_search_by(|(known, _)| known.compare(labels))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_format() {
        let registry = Registry::default();
        let counter = registry.counter("calls_total", "Calls.", &["name"]);
        counter.increment(&["a\"b\\c\nd"]);
        registry.counter("calls_total", "Calls.", &["name"]).add(&["x"], 2.5);
        registry.gauge("depth", "Depth.", &[]).set(&[], 7.0);
        let histogram = registry.histogram("took_seconds", "Time.", &["verb"], &[0.5, 1.0]);
        histogram.observe(&["get"], 0.75);
        histogram.observe(&["get"], 3.0);
        let expected = r#"# HELP calls_total Calls.
# TYPE calls_total counter
calls_total{name="a\"b\\c\nd"} 1
calls_total{name="x"} 2.5
# HELP depth Depth.
# TYPE depth gauge
depth 7
# HELP took_seconds Time.
# TYPE took_seconds histogram
took_seconds_bucket{verb="get",le="0.5"} 0
took_seconds_bucket{verb="get",le="1"} 1
took_seconds_bucket{verb="get",le="+Inf"} 2
took_seconds_sum{verb="get"} 3.75
took_seconds_count{verb="get"} 2
"#;
        assert_eq!(registry.render(), expected);
        assert_eq!((counter.value(&["x"]), counter.value(&["unused"])), (2.5, 0.0));
        let mut counted = Counted::default();
        counted.observed(&["put"], vec![1, 1], 2, 9.5);
        counted.observed(&["get"], vec![0, 1], 1, 0.75);
        histogram.replace(counted);
        let shown = registry.render();
        let places = ["took_seconds_sum{verb=\"get\"} 0.75", "took_seconds_count{verb=\"put\"} 2"]
            .map(|line| shown.find(line).expect("in order"));
        assert!(places.is_sorted(), "{shown}");
        counter.remove(|labels| labels[0] == "x");
        registry.counter("never_total", "Never.", &["name"]);
        registry.histogram("none_seconds", "None.", &[], &[1.0]);
        let shown = registry.render();
        assert!(
            !shown.contains("never_total") && shown.contains("none_seconds_bucket{le=\"1\"} 0\n"),
            "{shown}"
        );
        assert!(!registry.render().contains("calls_total{name=\"x\"}"));
    }

    #[test]
    fn the_series_of_one_object_are_removed_and_no_others() {
        let family = Registry::default().gauge("g", "G.", &["name", "namespace", "status"]);
        let kept = [["a", "n", "x"], ["a", "ns2", "x"], ["ab", "ns", "x"], ["", "ns", "x"]];
        let gone = [["a", "ns", ""], ["a", "ns", "x"]];
        kept.iter().chain(&gone).for_each(|labels| family.set(labels, 1.0));
        family.remove_starting_with(&["a", "ns"]);
        family.remove_starting_with(&["z", "ns"]);
        assert_eq!(kept.map(|labels| family.value(&labels)), [1.0; 4]);
        assert_eq!(family.series.lock().len(), 4);
    }

    /// Whoever counts, it is the same series; and it is shown once it has counted.
    #[test]
    fn one_series_is_counted_by_several() {
        let registry = Registry::default();
        let calls = registry.counter("calls_total", "Calls.", &["name"]);
        let took = registry.histogram("took_seconds", "Time.", &["verb"], &[0.5, 1.0]);
        let (one, again, other) = (calls.one(&["b"]), calls.one(&["b"]), calls.one(&["a"]));
        let get = took.one(&["get"]);
        assert_eq!(registry.render(), "");
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| (0..1000).for_each(|_| one.add(1.0)));
                scope.spawn(|| (0..1000).for_each(|_| again.add(1.0)));
                scope.spawn(|| (0..1000).for_each(|_| calls.increment(&["b"])));
                scope.spawn(|| (0..1000).for_each(|_| get.observe(0.75)));
                scope.spawn(|| (0..1000).for_each(|_| took.observe(&["get"], 0.25)));
            }
        });
        // One that comes to stand before it moves it, and it is counted on.
        other.add(1.0);
        one.add(1.0);
        get.observe(f64::NAN);
        assert_eq!((calls.value(&["b"]), calls.value(&["a"])), (6001.0, 1.0));
        let shown = registry.render();
        for line in [
            "calls_total{name=\"b\"} 6001",
            "took_seconds_bucket{verb=\"get\",le=\"0.5\"} 2000",
            "took_seconds_bucket{verb=\"get\",le=\"1\"} 4000",
            "took_seconds_count{verb=\"get\"} 4001",
        ] {
            assert!(shown.contains(line), "{line}: {shown}");
        }
    }

    // What Go prints for these with strconv's 'g', of the shortest digits.
    #[test]
    fn bounds_are_written_as_the_originals_write_them() {
        for (bound, expected) in [
            (5e-6, "5e-06"),
            (1.024e-2, "0.01024"),
            (8e-5, "8e-05"),
            (0.0001, "0.0001"),
            (1.0, "1"),
            (600.0, "600"),
            (2.5, "2.5"),
            (1e21, "1e+21"),
        ] {
            let registry = Registry::default();
            registry.histogram("h", "H.", &[], vec![bound].leak());
            assert!(registry.render().contains(&format!("h_bucket{{le=\"{expected}\"}} 0")), "{expected}");
        }
    }
}
