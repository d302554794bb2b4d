//! The `process_*` metrics of Prometheus' client libraries, from `/proc`.

use std::fs::{read_dir, read_to_string};
use std::sync::Arc;

use coffer_runtime::metrics::{Family, Registry};

/// Linux reports times in hundredths of a second on every supported processor.
const TICKS: f64 = 100.0;

/// Registers the metrics of this process's CPU time, memory and files. One that this system lacks is left out.
pub(super) fn export(registry: &Registry) {
    let gauge = |name, help| move |registry: &Registry| registry.gauge(name, help, &[]);
    let cpu =
        |registry: &Registry| registry.counter("process_cpu_seconds_total", "User and system CPU time.", &[]);
    let collect = |read: fn() -> Option<f64>, register: &dyn Fn(&Registry) -> Arc<Family>| {
        if read().is_some() {
            let family = register(registry);
            registry.on_render(move || read().into_iter().for_each(|value| family.set(&[], value)));
        }
    };

    collect(|| Some((stat(14)? + stat(15)?) / TICKS), &cpu);
    collect(
        || Some(number("/proc/stat", "btime")? + stat(22)? / TICKS),
        &gauge("process_start_time_seconds", "Start time of the process since unix epoch in seconds."),
    );
    collect(
        || Some(number("/proc/self/status", "VmRSS:")? * 1024.0),
        &gauge("process_resident_memory_bytes", "Resident memory."),
    );
    collect(|| stat(23), &gauge("process_virtual_memory_bytes", "Virtual memory."));
    collect(
        // The listing itself holds one descriptor open.
        || Some(read_dir("/proc/self/fd").ok()?.count().saturating_sub(1) as f64),
        &gauge("process_open_fds", "Open file descriptors."),
    );
    collect(
        || number("/proc/self/limits", "Max open files"),
        &gauge("process_max_fds", "The limit on open file descriptors."),
    );
}

/// Reads a field of `/proc/self/stat`, numbered as in proc(5). Counting starts after the second, which is a name that
/// may contain spaces.
fn stat(field: usize) -> Option<f64> {
    let line = read_to_string("/proc/self/stat").ok()?;
    line.rsplit_once(')')?.1.split_whitespace().nth(field - 3)?.parse().ok()
}

/// Reads the first number on the line of the file `path` that starts with `label`.
fn number(path: &str, label: &str) -> Option<f64> {
    let lines = read_to_string(path).ok()?;
    lines.lines().find_map(|line| line.strip_prefix(label))?.split_whitespace().next()?.parse().ok()
}
