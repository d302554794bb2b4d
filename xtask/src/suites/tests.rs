use tempfile::TempDir;

use super::record::HEADER;
use super::*;

const SAMPLES: [Suite; 2] = [
    Suite { arguments: "backup", method: "", package: Some("app"), paths: &["app/tests"] },
    Suite { arguments: "cel", method: "", package: Some("base"), paths: &[] },
];

/// A workspace in which `app` depends on `base`, and both samples have passed.
struct Checkout(TempDir);

impl Checkout {
    fn new() -> Self {
        let checkout = Self(tempfile::tempdir().unwrap());
        run(Command::new("git").args(["init", "--quiet"]).arg(checkout.0.path())).unwrap();
        for (file, content) in [
            ("Cargo.toml", "[workspace]\nmembers = ['app', 'base']"),
            ("app/Cargo.toml", "[package]\nname = 'app'\n[dependencies]\nbase.path = '../base'"),
            ("app/src/lib.rs", ""),
            ("base/Cargo.toml", "[package]\nname = 'base'"),
            ("base/src/lib.rs", ""),
            (".gitignore", "*.pyc"),
            ("xtask/results/backup.json", ""),
            (PAGE, &format!("Before.\n{HEADER}| old |\n\nAfter.\n")),
        ] {
            checkout.write(file, content);
        }
        for suite in &SAMPLES {
            run_and_record(checkout.0.path(), suite, || Ok(())).unwrap();
        }
        checkout
    }

    fn write(&self, file: &str, content: &str) {
        let path = self.0.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    fn stale(&self) -> Vec<&'static str> {
        stale(self.0.path(), &SAMPLES).unwrap().iter().map(|it| it.suite.arguments).collect()
    }
}

#[test]
fn only_a_change_of_its_inputs_makes_a_suite_stale() {
    let checkout = Checkout::new();
    for (file, expected) in [
        ("README.md", &[][..]),
        ("app/tests/cache.pyc", &[]),
        ("base/tests/new.rs", &[]),
        ("app/tests/new.rs", &["backup"]),
        ("app/src/new.rs", &["backup"]),
        ("base/src/new.rs", &["backup", "cel"]),
        ("peers/install.py", &["backup", "cel"]),
    ] {
        checkout.write(file, "");
        let mut stale = checkout.stale();
        stale.sort_unstable();
        assert_eq!(stale, expected, "{file}");
        std::fs::remove_file(checkout.0.path().join(file)).unwrap();
    }
}

#[test]
fn a_failure_is_in_the_table_and_runs_again_after_the_other_suites() {
    let checkout = Checkout::new();
    checkout.write("base/src/lib.rs", "// Changed.");
    run_and_record(checkout.0.path(), &SAMPLES[0], || anyhow::bail!("broken")).unwrap_err();
    assert_eq!(checkout.stale(), ["cel", "backup"]);

    let page = std::fs::read_to_string(checkout.0.path().join(PAGE)).unwrap();
    assert!(
        page.lines().any(|it| it.starts_with("| `backup` |") && it.ends_with("| **Failed.** |")),
        "{page}"
    );
    assert!(
        page.starts_with("Before.\n") && page.ends_with("\n\nAfter.\n") && !page.contains("| old |"),
        "{page}"
    );
}

#[test]
fn a_run_during_an_edit_counts_for_neither_version() {
    let checkout = Checkout::new();
    let edit = || {
        checkout.write("app/src/lib.rs", "// Changed.");
        Ok(())
    };
    run_and_record(checkout.0.path(), &SAMPLES[0], edit).unwrap();
    assert_eq!(checkout.stale(), ["backup"]);
    checkout.write("app/src/lib.rs", "");
    assert_eq!(checkout.stale(), ["backup"]);
}

#[test]
fn a_damaged_record_is_an_error_that_names_it() {
    let checkout = Checkout::new();
    checkout.write("xtask/results/cel.json", "<<<<<<< HEAD");
    let error = stale(checkout.0.path(), &SAMPLES).err().unwrap();
    assert!(error.to_string().contains("cel.json"), "{error}");
}

#[test]
fn the_table_of_results_is_current() {
    check_table().unwrap();
}
