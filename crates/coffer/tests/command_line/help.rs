//! The groups of commands and flags in the help.

use coffer_sim::peers::run;

use super::fixture::coffer;

/// The short help of `command`, which starts with `coffer`.
pub(crate) fn of(command: &str) -> String {
    run(coffer(&std::env::temp_dir()).args(command.split(' ').skip(1)).arg("-h")).stdout
}

/// The subcommands that a help lists.
pub(crate) fn commands(help: &str) -> Vec<&str> {
    let sections = help.split("\n\n").filter_map(|it| it.split_once(":\n"));
    let command_sections = sections.filter(|(title, _)| title.to_lowercase().ends_with("commands"));
    let lines = command_sections.flat_map(|(_, body)| body.lines());
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !matches!(*name, "" | "help")).collect()
}

#[test]
fn every_command_is_listed_once_and_the_everyday_ones_first() {
    let help = of("coffer");
    let mut listed = commands(&help);
    assert_eq!(listed[..3], ["trace", "rotate", "restart"]);

    let error = run(coffer(&std::env::temp_dir()).args(["man", "unknown"])).stderr;
    let all = error.trim().split_once("there are: ").expect("the commands").1;
    let mut all = Vec::from_iter(all.split(", ").filter(|it| *it != "help"));

    all.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, all);
}

/// A test in `cli/examples.rs` checks that these examples parse.
#[test]
fn the_help_of_each_everyday_command_ends_with_examples() {
    let root = of("coffer");
    let everyday = root.split("\n\n").find(|it| it.starts_with("Everyday")).expect("the section");
    assert!(commands(everyday).contains(&"trace"));

    for name in commands(everyday) {
        for flag in ["-h", "--help"] {
            let help = run(coffer(&std::env::temp_dir()).args([name, flag])).stdout;
            let last = help.rsplit("\n\n").next().unwrap_or_default();
            assert!(last.starts_with("Examples:\n") && last.contains(&format!("coffer {name}")), "{help}");
        }
    }
}

#[test]
fn a_flag_is_listed_under_its_subject() {
    for (command, flag, expected) in [
        ("operator", "rotation-namespaces", "Rotations"),
        ("operator", "notification-rate", "Notifications"),
        ("operator", "leader-election-id", "Leader election"),
        ("operator", "metrics-addr", "Metrics and probes"),
        ("operator", "controller-class", "Options"),
        ("rotate", "timeout", "Options"),
        ("rotate", "request-timeout", "Cluster"),
        ("apiserver", "request-timeout", "Serving"),
        ("trace", "output", "Output"),
        ("keys init", "rotation-interval", "Options"),
        ("sync run", "target-etcd-cafile", "Target site"),
    ] {
        let help = of(&format!("coffer {command}"));
        let section = help.split("\n\n").find(|it| it.contains(&format!("--{flag} <"))).expect(flag);
        assert_eq!(section.split(':').next(), Some(expected), "{command} --{flag}");
    }
}
