//! What Linux reports about the time of a running process.

use std::time::Duration;

use anyhow::Context as _;

/// The CPU time of a process and of the children that it has waited for: `utime`, `stime`, `cutime` and `cstime` in
/// proc_pid_stat(5).
pub(super) fn cpu_time(process: u32) -> anyhow::Result<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, fields) = stat.rsplit_once(") ").context("unexpected content in /proc")?;
    let ticks = fields.split(' ').skip(11).take(4).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    Ok(Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second()))
}

/// The longest that one of its present threads has waited for a core. It is zero on a kernel that does not count that.
pub(super) fn time_without_core(process: u32) -> Duration {
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let waits = threads.filter_map(|thread| {
        let statistics = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        statistics.split(' ').nth(1)?.parse().ok()
    });
    Duration::from_nanos(waits.max().unwrap_or(0))
}
