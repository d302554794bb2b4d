//! Finds the processes that keep a mount busy.

use std::path::Path;

/// How many processes are reported at most.
const MAX_HOLDERS: usize = 16;

/// A process that keeps a mount busy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// The process ID.
    pub pid: u32,
    /// The command's name, as `/proc/PID/comm` has it.
    pub name: String,
}

/// Finds the processes that keep `mount` busy, by inspecting the `/proc` file system at `proc`.
///
/// A process counts if its working directory, its root, its program, or an open or mapped file is in the mount.
/// It also counts if it is in another mount namespace and has `device` (major and minor number) mounted there.
/// Processes that this user may not inspect are skipped.
pub(crate) fn holders_in(proc: &Path, mount: &Path, device: Option<(u32, u32)>) -> Vec<Holder> {
    let entries = std::fs::read_dir(proc).into_iter().flatten().flatten();
    let mut pids: Vec<u32> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    pids.sort_unstable();

    let own_namespace = std::fs::read_link(proc.join("self/ns/mnt")).ok();
    let mut holders = Vec::new();
    for pid in pids {
        let process = proc.join(pid.to_string());
        let is_holder = uses_files_in(&process, mount)
            || device.is_some_and(|device| has_mounted(&process, device, own_namespace.as_deref()));
        if is_holder {
            let name = std::fs::read_to_string(process.join("comm")).unwrap_or_default();
            holders.push(Holder { pid, name: name.trim().to_owned() });
            if holders.len() == MAX_HOLDERS {
                break;
            }
        }
    }
    holders
}

fn uses_files_in(process: &Path, mount: &Path) -> bool {
    let leads_inside = |link: &Path| std::fs::read_link(link).is_ok_and(|target| target.starts_with(mount));
    let any_leads_inside = |directory: &str| {
        let entries = std::fs::read_dir(process.join(directory));
        entries.is_ok_and(|entries| entries.flatten().any(|entry| leads_inside(&entry.path())))
    };
    ["cwd", "root", "exe"].iter().any(|link| leads_inside(&process.join(link)))
        || any_leads_inside("fd")
        || any_leads_inside("map_files")
}

/// Whether a process of another mount namespace has the device mounted.
fn has_mounted(process: &Path, (major, minor): (u32, u32), own_namespace: Option<&Path>) -> bool {
    let Ok(namespace) = std::fs::read_link(process.join("ns/mnt")) else { return false };
    if Some(namespace.as_path()) == own_namespace {
        return false;
    }

    let device = format!("{major}:{minor}");
    let table = std::fs::read_to_string(process.join("mountinfo")).unwrap_or_default();
    // The device is the third field of a line, after the mount's ID and its parent's.
    table.lines().any(|line| line.split(' ').nth(2) == Some(&device))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn holders_are_found_under_proc() {
        let base = tempfile::tempdir().expect("a directory");
        let proc = base.path().join("proc");
        let mount = base.path().join("mount");
        let process = |pid: &str, name: &str, namespace: &str, mountinfo: &str| {
            let directory = proc.join(pid);
            for below in ["fd", "map_files", "ns"] {
                std::fs::create_dir_all(directory.join(below)).expect("made");
            }
            std::fs::write(directory.join("comm"), format!("{name}\n")).expect("written");
            std::fs::write(directory.join("mountinfo"), mountinfo).expect("written");
            symlink(namespace, directory.join("ns/mnt")).expect("linked");
            symlink("/elsewhere", directory.join("cwd")).expect("linked");
            directory
        };

        let ours = "mnt:[1]";
        let line = "36 35 0:77 / /mnt rw - tmpfs tmpfs rw\n";
        process("self", "coffer", ours, "");
        process("1", "init", ours, line);
        let shell = process("20", "bash", ours, "");
        std::fs::remove_file(shell.join("cwd")).expect("removed");
        symlink(mount.join("pods"), shell.join("cwd")).expect("linked");
        let reader = process("21", "tail", ours, "");
        symlink(mount.join("pods/u/password (deleted)"), reader.join("fd/3")).expect("linked");
        let mapper = process("22", "java", ours, "");
        symlink(mount.join("x"), mapper.join("map_files/0-1")).expect("linked");
        let near = process("23", "near", ours, "");
        symlink(base.path().join("mount2/x"), near.join("fd/3")).expect("linked");
        process("30", "container", "mnt:[2]", line);
        process("31", "other", "mnt:[2]", "36 35 0:78 / /mnt rw - tmpfs tmpfs rw\n");
        std::fs::create_dir_all(proc.join("32")).expect("a process that is already gone");

        let found = holders_in(&proc, &mount, Some((0, 77)));
        let pids: Vec<u32> = found.iter().map(|holder| holder.pid).collect();
        assert_eq!(pids, [20, 21, 22, 30]);
        assert_eq!(found[1].name, "tail");
        assert_eq!(holders_in(&base.path().join("none"), &mount, None), []);
    }

    /// This test inspects the real `/proc`, and holds a file itself.
    #[test]
    fn a_real_holder_is_found() {
        let base = tempfile::tempdir().expect("a directory");
        let path = base.path().canonicalize().expect("a path");
        let held = std::fs::File::create(path.join("held")).expect("made");
        let found = holders_in(Path::new("/proc"), &path, None);
        assert!(found.iter().any(|holder| holder.pid == std::process::id()), "{found:?}");
        drop(held);
    }
}
