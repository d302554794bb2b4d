//! The atomic writer on a real file system: its layout, crashes at each step, concurrent readers and hostile links.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::{AtomicUsize, Ordering};

use coffer_types::SecretBytes;

use super::*;
use crate::files::RealFiles;
use crate::volume::payload::FileProjection;

fn payload(files: &[(&str, &str)]) -> Payload {
    files
        .iter()
        .map(|(path, content)| {
            let content = SecretBytes::from((*content).to_owned());
            ((*path).to_owned(), FileProjection { content, mode: 0o644, owner: None })
        })
        .collect()
}

fn writer<'a>(files: &'a dyn Files, directory: &'a Path) -> AtomicWriter<'a> {
    AtomicWriter { files, directory, group: None, retired: &NO_RETIRED_VERSIONS }
}

/// Writes a payload and removes the old version at once. It returns whether the volume has a new version.
fn write_and_retire(writer: &AtomicWriter<'_>, payload: &Payload, now: Timestamp, suffix: u32) -> bool {
    match writer.write(payload, now, suffix).expect("written") {
        Written::Unchanged => false,
        Written::Flipped { retired } => {
            if let Some(old) = retired {
                writer.remove_retired(&old).expect("removed");
            }
            true
        }
    }
}

static NO_RETIRED_VERSIONS: BTreeSet<String> = BTreeSet::new();

/// The content of each file that a reader finds through the volume's top-level names, by path.
fn read(directory: &Path) -> BTreeMap<String, String> {
    fn below(root: &Path, path: &Path, found: &mut BTreeMap<String, String>) {
        for entry in std::fs::read_dir(path).expect("a directory") {
            let path = entry.expect("an entry").path();
            let Ok(metadata) = std::fs::metadata(&path) else { continue };
            if metadata.is_dir() {
                below(root, &path, found);
            } else {
                let name = path.strip_prefix(root).expect("below the root").to_string_lossy().into_owned();
                found.insert(name, std::fs::read_to_string(&path).expect("text"));
            }
        }
    }

    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(directory).expect("a directory") {
        let entry = entry.expect("an entry");
        if entry.file_name().to_string_lossy().starts_with("..") {
            continue;
        }
        let Ok(metadata) = std::fs::metadata(entry.path()) else { continue };
        if metadata.is_dir() {
            below(directory, &entry.path(), &mut found);
        } else {
            let name = entry.file_name().to_string_lossy().into_owned();
            found.insert(name, std::fs::read_to_string(entry.path()).expect("text"));
        }
    }
    found
}

fn texts(files: &[(&str, &str)]) -> BTreeMap<String, String> {
    files.iter().map(|(path, content)| ((*path).to_owned(), (*content).to_owned())).collect()
}

fn entries(directory: &Path) -> Vec<String> {
    RealFiles.list(directory).expect("a directory").into_iter().map(|(name, _)| name).collect()
}

#[test]
fn an_invalid_path_is_rejected_with_the_kubelets_message() {
    let long = "a".repeat(256);
    let deep = "a/".repeat(2049);
    let cases: &[(&str, Option<&str>)] = &[
        ("", Some("must not be empty: \"\"")),
        ("/a", Some("must be relative path: /a")),
        (&deep, Some("must be less than or equal to 4096 characters")),
        ("a/../b", Some("must not contain '..': a/../b")),
        ("..", Some("must not contain '..': ..")),
        (&long, Some("filenames must be less than or equal to 255 characters")),
        ("..a", Some("must not start with '..': ..a")),
        ("...", Some("must not start with '..': ...")),
        ("a/..b", None),
        ("./a", None),
        ("a//b", None),
        (".a", None),
    ];
    for (path, expected) in cases {
        let found = check_path(path);
        assert_eq!(found.err().as_deref(), *expected, "{path:?}");
    }
}

#[test]
fn a_bad_path_changes_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let now = Timestamp::UNIX_EPOCH;
    let write = writer(&RealFiles, directory.path()).write(&payload(&[("a", "1"), ("../x", "2")]), now, 1);
    assert_eq!(write.expect_err("a bad path").to_string(), "invalid path: must not contain '..': ../x");
    assert!(entries(directory.path()).is_empty());
}

#[test]
fn the_layout_is_the_kubelets() {
    let directory = tempfile::tempdir().expect("a directory");
    let now: Timestamp = "2026-01-02T03:04:05Z".parse().expect("a time");
    let writer = writer(&RealFiles, directory.path());
    let first = payload(&[("a", "1"), ("sub/b", "2"), ("sub/deep/c", "3")]);
    assert!(write_and_retire(&writer, &first, now, 7), "flipped");
    assert_eq!(entries(directory.path()), ["..2026_01_02_03_04_05.7", "..data", "a", "sub"]);
    assert_eq!(
        RealFiles.read_link(&directory.path().join("..data")).expect("a link"),
        Path::new("..2026_01_02_03_04_05.7")
    );
    assert_eq!(RealFiles.read_link(&directory.path().join("a")).expect("a link"), Path::new("..data/a"));
    assert_eq!(RealFiles.read_link(&directory.path().join("sub")).expect("a link"), Path::new("..data/sub"));
    assert!(!write_and_retire(&writer, &first, now, 8), "unchanged");
    assert_eq!(read(directory.path()), texts(&[("a", "1"), ("sub/b", "2"), ("sub/deep/c", "3")]));

    let second = payload(&[("a", "1"), ("sub/deep/c", "4"), ("z", "5")]);
    assert!(write_and_retire(&writer, &second, now, 9), "flipped");
    assert_eq!(entries(directory.path()), ["..2026_01_02_03_04_05.9", "..data", "a", "sub", "z"]);
    assert_eq!(read(directory.path()), texts(&[("a", "1"), ("sub/deep/c", "4"), ("z", "5")]));

    assert!(write_and_retire(&writer, &Payload::new(), now, 10), "flipped");
    assert_eq!(entries(directory.path()), ["..2026_01_02_03_04_05.10", "..data"]);
}

#[test]
fn modes_are_exact_whatever_the_umask() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut files = payload(&[("a", "1"), ("b", "2")]);
    files.get_mut("a").expect("a").mode = 0o400;
    files.get_mut("b").expect("b").mode = 0o777;
    writer(&RealFiles, directory.path()).write(&files, Timestamp::UNIX_EPOCH, 1).expect("written");
    let mode =
        |name| std::fs::metadata(directory.path().join(name)).expect("a file").permissions().mode() & 0o777;
    assert_eq!((mode("a"), mode("b")), (0o400, 0o777));
}

#[test]
fn what_others_put_into_the_volume_is_left() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(directory.path().join("nested")).expect("made");
    let writer = writer(&RealFiles, directory.path());
    assert!(write_and_retire(&writer, &payload(&[("nested", "1"), ("b", "1")]), Timestamp::UNIX_EPOCH, 1));
    assert!(write_and_retire(&writer, &payload(&[("c", "1")]), Timestamp::UNIX_EPOCH, 2));
    assert_eq!(entries(directory.path()), ["..1970_01_01_00_00_00.2", "..data", "c", "nested"]);
}

/// A file system that crashes after `last` changes: every later change fails.
struct Crash {
    steps: AtomicUsize,
    last: usize,
}

impl Crash {
    fn step(&self) -> io::Result<()> {
        if self.steps.fetch_add(1, Ordering::Relaxed) < self.last {
            Ok(())
        } else {
            Err(io::Error::other("crashed"))
        }
    }
}

impl Files for Crash {
    fn make_dir(&self, path: &Path, mode: u32) -> io::Result<()> {
        self.step()?;
        RealFiles.make_dir(path, mode)
    }

    fn write_new(&self, path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
        if self.step().is_err() {
            // An interrupted write leaves half of the content.
            let _ = RealFiles.write_new(path, &content[..content.len() / 2], mode);
            return Err(io::Error::other("crashed"));
        }
        RealFiles.write_new(path, content, mode)
    }

    fn symlink(&self, target: &Path, path: &Path) -> io::Result<()> {
        self.step()?;
        RealFiles.symlink(target, path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.step()?;
        RealFiles.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.step()?;
        RealFiles.remove_file(path)
    }

    fn remove_tree(&self, path: &Path) -> io::Result<()> {
        self.step()?;
        RealFiles.remove_tree(path)
    }

    fn read_link(&self, path: &Path) -> io::Result<PathBuf> {
        RealFiles.read_link(path)
    }

    fn holds(&self, path: &Path, content: &[u8]) -> io::Result<bool> {
        RealFiles.holds(path, content)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<(String, bool)>> {
        RealFiles.list(path)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        RealFiles.read(path)
    }

    fn set_owner(&self, path: &Path, owner: u32) -> io::Result<()> {
        self.step()?;
        RealFiles.set_owner(path, owner)
    }

    fn set_group(&self, path: &Path, group: u32, is_dir: bool) -> io::Result<()> {
        self.step()?;
        RealFiles.set_group(path, group, is_dir)
    }
}

/// After a crash at any step, a reader sees either all old or all new content under the names that both versions
/// have. The next write then completes the volume and leaves nothing over.
#[test]
fn a_crash_at_each_step_leaves_old_or_new_and_is_repaired() {
    let old = [("a", "old-a"), ("gone", "old-gone"), ("sub/b", "old-b"), ("sub/gone", "old-x")];
    let new = [("a", "new-a"), ("fresh", "new-fresh"), ("sub/b", "new-b"), ("other/c", "new-c")];
    let mut crashes = 0;
    for last in 0.. {
        let directory = tempfile::tempdir().expect("a directory");
        let now = Timestamp::UNIX_EPOCH;
        writer(&RealFiles, directory.path()).write(&payload(&old), now, 1).expect("written");
        let crash = Crash { steps: AtomicUsize::new(0), last };
        let done = writer(&crash, directory.path()).write(&payload(&new), now, 2);

        let seen = read(directory.path());
        let version = if seen["a"] == "old-a" { &old[..] } else { &new[..] };
        for (path, content) in version {
            // The link of a new name is created only after `..data` has been switched.
            if let Some(found) = seen.get(*path) {
                assert_eq!(found, content, "step {last}, {path}");
            } else {
                assert!(["fresh", "other/c"].contains(path), "step {last}: {path} is missing");
            }
        }
        assert_eq!(seen["sub/b"] == "old-b", seen["a"] == "old-a", "step {last}: a mix");

        write_and_retire(&writer(&RealFiles, directory.path()), &payload(&new), now, 3);
        assert_eq!(read(directory.path()), texts(&new), "step {last}");
        assert_eq!(entries(directory.path()).len(), 6, "step {last}: {:?}", entries(directory.path()));
        if done.is_ok() {
            break;
        }
        crashes += 1;
    }
    assert!(crashes > 10, "only {crashes} steps were tried");
}

/// A reader sees one version at a time and never misses a name that all versions have, however often the version
/// changes while it resolves a path.
#[test]
fn a_reader_loop_sees_no_mix_and_misses_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let version = |number: usize| {
        let text = number.to_string();
        payload(&[("a", &text), ("b", &text)])
    };
    write_and_retire(&writer(&RealFiles, directory.path()), &version(0), Timestamp::UNIX_EPOCH, 0);
    let stop = std::sync::atomic::AtomicBool::new(false);
    // This counts the finished reads. An old version is removed once a whole read has run since it was replaced.
    let reads = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                let a = std::fs::read_to_string(directory.path().join("a")).expect("never missing");
                // An application that needs a consistent pair of files resolves `..data` once for both.
                let version_directory =
                    directory.path().join(std::fs::read_link(directory.path().join(DATA)).expect("..data"));
                let pair = ["a", "b"].map(|name| {
                    std::fs::read_to_string(version_directory.join(name)).expect("never missing")
                });
                assert_eq!(pair[0], pair[1]);
                assert!(a.parse::<usize>().expect("a number") <= pair[0].parse().expect("a number"));
                reads.fetch_add(1, Ordering::Release);
            }
        });
        let mut retired: Vec<(String, usize)> = Vec::new();
        for number in 1_usize.. {
            let seen = reads.load(Ordering::Acquire);
            if (number > 1_000 && seen > 100) || reader.is_finished() {
                break;
            }
            let (gone, kept): (Vec<_>, Vec<_>) =
                retired.into_iter().partition(|(_, since)| *since + 2 <= seen);
            retired = kept;
            let names: BTreeSet<String> = retired.iter().map(|(name, _)| name.clone()).collect();
            let writer =
                AtomicWriter { files: &RealFiles, directory: directory.path(), group: None, retired: &names };
            for (name, _) in gone {
                writer.remove_retired(&name).expect("removed");
            }
            let suffix = u32::try_from(number).expect("small");
            let written = writer.write(&version(number), Timestamp::UNIX_EPOCH, suffix).expect("written");
            let Written::Flipped { retired: Some(old) } = written else { panic!("not flipped") };
            retired.push((old, reads.load(Ordering::Acquire)));
        }
        stop.store(true, Ordering::Relaxed);

        reader.join().expect("the reader saw no mix and missed nothing");
    });
}

/// This is the race of CVE-2021-25741. While versions are written and removed, another thread replaces `..data`, a
/// directory and a file 100,000 times with links that lead out of the volume.
/// Nothing outside is created, changed or removed.
#[test]
fn links_that_are_swapped_during_writes_lead_to_nothing_outside() {
    const SWAPS: usize = 100_000;
    let base = tempfile::tempdir().expect("a directory");
    let volume = base.path().join("volume");
    let outside = base.path().join("outside");
    for directory in [&volume, &outside, &outside.join("sub")] {
        std::fs::create_dir(directory).expect("made");
    }
    let theirs = texts(&[("a", "theirs"), ("sub/b", "theirs"), ("kept", "theirs")]);
    for (path, content) in &theirs {
        std::fs::write(outside.join(path), content).expect("written");
    }

    let version = |number: u32| {
        let text = number.to_string();
        payload(&[("a", &text), ("sub/b", &text)])
    };
    write_and_retire(&writer(&RealFiles, &volume), &version(0), Timestamp::UNIX_EPOCH, 0);

    let done = std::sync::atomic::AtomicBool::new(false);
    let mut flips = 0;
    let mut next = 1;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let spare = base.path().join("spare");
            let targets = ["../outside", outside.to_str().expect("text"), "../volume/../outside/sub"];
            for swap in 0..SWAPS {
                let name = [DATA, "a", "sub"][swap % 3];
                std::os::unix::fs::symlink(targets[swap / 3 % 3], &spare).expect("linked");
                // A link cannot replace a real directory.
                if std::fs::rename(&spare, volume.join(name)).is_err() {
                    std::fs::remove_file(&spare).expect("removed");
                }
            }
            done.store(true, Ordering::Release);
        });
        while !done.load(Ordering::Acquire) {
            let writer = writer(&RealFiles, &volume);
            // A swap may make a step fail, and the next write then starts over.
            if let Ok(Written::Flipped { retired }) =
                writer.write(&version(next), Timestamp::UNIX_EPOCH, next)
            {
                flips += 1;
                if let Some(old) = retired {
                    let _ = writer.remove_retired(&old);
                }
            }
            next += 1;
        }
    });

    assert!(100 < flips, "only {flips} versions were written in the race");
    assert_eq!(read(&outside), theirs, "something outside was changed");
    assert_eq!(entries(&outside), ["a", "kept", "sub"]);

    for name in ["a", "sub"] {
        let _ = std::fs::remove_file(volume.join(name));
    }
    write_and_retire(&writer(&RealFiles, &volume), &version(next), Timestamp::UNIX_EPOCH, next);
    let last = next.to_string();
    assert_eq!(read(&volume), texts(&[("a", &last), ("sub/b", &last)]), "the volume is exact again");
}

/// Without a race, a `..data` link is not followed if its target is anything but a version's name.
#[test]
fn a_data_link_that_leads_outside_is_replaced_and_what_is_behind_it_stays() {
    for target in
        ["../outside", "..", ".", "/", "ABSOLUTE", "..1/../../outside", "../volume/..old", DATA, NEW_DATA]
    {
        let base = tempfile::tempdir().expect("a directory");
        let volume = base.path().join("volume");
        let outside = base.path().join("outside");
        for directory in [&volume, &outside, &volume.join("..old")] {
            std::fs::create_dir(directory).expect("made");
        }
        std::fs::write(outside.join("a"), "theirs").expect("written");
        let target = if target == "ABSOLUTE" { outside.to_str().expect("text") } else { target };
        std::os::unix::fs::symlink(target, volume.join(DATA)).expect("linked");

        let written = writer(&RealFiles, &volume).write(&payload(&[("a", "ours")]), Timestamp::UNIX_EPOCH, 1);
        assert_eq!(written.expect("written"), Written::Flipped { retired: None }, "{target}");
        assert_eq!(read(&volume), texts(&[("a", "ours")]), "{target}");
        assert_eq!(read(&outside), texts(&[("a", "theirs")]), "{target}");
    }
}

#[test]
fn mount_points_stay_outside_the_versions_and_hide_only_what_they_cover() {
    let volume = tempfile::tempdir().expect("a directory");
    let volume = volume.path();
    let mount_points = BTreeSet::from(["conf/db".into(), "p".into()]);
    let write = |files: &[(&str, &str)], suffix| {
        let writer = writer(&RealFiles, volume);
        writer.write_around(&mount_points, &payload(files), Timestamp::UNIX_EPOCH, suffix).expect("written")
    };
    let content = |path: &str| std::fs::read_to_string(volume.join(path)).ok();

    let first = [("conf/a", "1"), ("conf/deep/b", "1"), ("conf/db/covered", "1"), ("p", "covered")];
    write(&first, 1);
    // The start of a container creates these.
    std::fs::create_dir(volume.join("conf/db")).expect("nothing is in the way");
    std::fs::File::create_new(volume.join("p")).expect("nothing is in the way");
    assert_eq!(write(&first, 2), Written::Unchanged);
    assert_eq!(content("conf/a").as_deref(), Some("1"));

    write(&[("conf/deep/b", "2"), ("conf/c", "2"), ("p", "covered")], 3);
    assert_eq!([content("conf/deep/b"), content("conf/c")], [Some("2".to_owned()), Some("2".to_owned())]);
    assert!(!volume.join("conf/a").is_symlink());
    assert!(volume.join("conf/db").is_dir());
    assert_eq!(content("p").as_deref(), Some(""));
}
