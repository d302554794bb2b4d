//! The processes that a command has started in Coffer's own process group, where no signal to a group can reach them
//! alone.

use rustix::process::{Pid, getpgrp};

/// A process that has not ended.
#[derive(PartialEq)]
pub(super) struct Descendant {
    pub(super) pid: Pid,
    /// Its start in clock ticks, which tells it from a later process with its ID.
    started: u64,
}

/// The fields of `/proc/PID/stat` that are needed.
struct Status {
    process: Descendant,
    parent: i32,
    group: i32,
}

impl Descendant {
    pub(super) fn is_running(&self) -> bool {
        status(self.pid).is_some_and(|it| it.process == *self)
    }
}

/// The children of `roots` in this process group, their children, and so on.
pub(super) fn of(mut roots: Vec<Pid>) -> Vec<Descendant> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = entries.filter_map(|it| status(Pid::from_raw(it.file_name().to_str()?.parse().ok()?)?));
    let mut others = Vec::from_iter(all.filter(|it| it.group == getpgrp().as_raw_pid()));

    let mut found = Vec::new();
    while let Some(parent) = roots.pop() {
        for child in others.extract_if(.., |it| it.parent == parent.as_raw_pid()) {
            roots.push(child.process.pid);
            found.push(child.process);
        }
    }
    found
}

/// Returns `None` if the process has ended, even if nobody has reaped it.
fn status(pid: Pid) -> Option<Status> {
    let bytes = std::fs::read(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
    // The fields follow the program's name, which is in parentheses and can have any character.
    let text = String::from_utf8_lossy(&bytes);
    let fields = Vec::from_iter(text.rsplit_once(')')?.1.split_whitespace());
    let [state, parent, group, ..] = fields[..] else { return None };
    let process = Descendant { pid, started: fields.get(19)?.parse().ok()? };
    (state != "Z").then_some(Status { process, parent: parent.parse().ok()?, group: group.parse().ok()? })
}
