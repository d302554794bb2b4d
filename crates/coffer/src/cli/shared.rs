//! Decides which of the shared flags apply to which command. A flag that does not apply is hidden from the help and
//! rejected, so that nothing that a user types is silently ignored.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory, FromArgMatches};

use super::{Cli, examples, help, tips};
use crate::flags::Output;

/// The flags of [`crate::flags::Global`] that apply to each command. A command without a row has none.
const APPLICABLE: &[(&[&str], &[&str])] = &[
    (&["demo"], &["color", "verbose"]),
    (&["sync", "run"], &["kubeconfig", "context", "verbose"]),
    (&["sync", "check"], &["kubeconfig", "context", "output", "verbose"]),
    (&["sync", "plan"], &["kubeconfig", "context", "output", "verbose"]),
    (&["sync", "pair"], &["kubeconfig", "context", "output", "verbose"]),
    (&["sync", "failover"], &["kubeconfig", "context", "output", "verbose"]),
    (&["sync", "explain"], &["kubeconfig", "context", "output", "verbose"]),
    (&["up"], &["verbose"]),
    (&["kms-plugin"], &["verbose"]),
    (&["apiserver"], &["verbose"]),
    (&["operator"], &["namespace", "kubeconfig", "context", "verbose"]),
    (&["operator", "plan"], &["namespace", "kubeconfig", "context", "output", "color", "verbose"]),
    (&["operator", "hand-back"], &["namespace", "kubeconfig", "context", "output", "verbose"]),
    (&["operator", "detach"], &["namespace", "kubeconfig", "context", "output", "verbose"]),
    (&["webhook"], &["kubeconfig", "context", "verbose"]),
    (&["certcontroller"], &["kubeconfig", "context", "verbose"]),
    (&["providers"], &["output"]),
    (&["version"], &["output"]),
    (&["store", "check"], &["namespace", "kubeconfig", "context", "output", "color", "verbose"]),
    (&["check"], &["namespace", "kubeconfig", "context", "output", "color", "verbose"]),
    (&["node"], &["kubeconfig", "context", "verbose"]),
    (&["run"], &["namespace", "kubeconfig", "context", "verbose"]),
    (&["import"], &["namespace", "kubeconfig", "context", "verbose"]),
    (&["template"], &["output"]),
    (&["keys", "derive"], &["output"]),
    (&["keys", "run"], &["kubeconfig", "context", "verbose"]),
    (&["keys", "agent"], &["kubeconfig", "context", "verbose"]),
    (&["keys", "status"], &["kubeconfig", "context", "output", "color", "verbose"]),
    (&["keys", "rotate"], &["kubeconfig", "context", "output", "color", "verbose"]),
    (&["keys", "approve"], &["kubeconfig", "context", "output", "color", "verbose"]),
    (&["keys", "rollback"], &["kubeconfig", "context", "output", "color", "verbose"]),
    (&["keys", "pause"], &["kubeconfig", "context", "output", "color", "verbose"]),
    (&["keys", "resume"], &["kubeconfig", "context", "output", "color", "verbose"]),
    (&["keys", "init"], &["kubeconfig", "context", "output", "verbose"]),
    (&["keys", "plan"], &["kubeconfig", "context", "output", "verbose"]),
    (&["keys", "history"], &["kubeconfig", "context", "output", "verbose"]),
    (&["keys", "root", "create"], &["kubeconfig", "context", "output", "verbose"]),
    (&["keys", "root", "check"], &["kubeconfig", "context", "output", "verbose"]),
    (&["keys", "doctor"], &["kubeconfig", "context", "output", "color", "verbose"]),
    (&["keys", "export"], &["kubeconfig", "context", "output", "verbose"]),
    (&["keys", "recover"], &["output"]),
    (&["keys", "migrate"], &["kubeconfig", "context", "output", "color", "verbose"]),
    (&["audit"], &["kubeconfig", "context", "output", "color", "verbose"]),
    (&["snapshot", "save"], &["kubeconfig", "context", "verbose"]),
    (&["defrag"], &["kubeconfig", "context", "verbose"]),
    (&["inspect"], &["kubeconfig", "context", "output", "color", "verbose"]),
    (&["restart"], &["namespace", "kubeconfig", "context", "output", "color", "verbose"]),
    (&["trace"], &["namespace", "kubeconfig", "context", "output", "color", "verbose"]),
    (&["credentials"], &["namespace", "kubeconfig", "context", "output", "color", "verbose"]),
    (&["rotate"], &["namespace", "kubeconfig", "context", "output", "verbose"]),
    (&["setup"], &["namespace", "kubeconfig", "context", "verbose"]),
    (&["refresh"], &["namespace", "kubeconfig", "context", "verbose"]),
    (&["restarter"], &["namespace", "kubeconfig", "context", "verbose"]),
    (&["monitor"], &["namespace", "kubeconfig", "context", "verbose"]),
    (&["ui"], &["namespace", "kubeconfig", "context", "verbose"]),
];

/// The connection flags, which apply wherever `--context` does.
const CONNECTION_FLAGS: [&str; 3] = ["as_user", "as_group", "request_timeout"];

/// The commands that cover all namespaces by default. They accept `-A` anyway, because kubectl would need it.
const CLUSTER_WIDE: &[&[&str]] = &[
    &["check"],
    &["operator", "plan"],
    &["operator", "hand-back"],
    &["operator", "detach"],
    &["monitor"],
    &["ui"],
];

/// The help text of a shared flag for a command in which it has another meaning than elsewhere.
const MEANINGS: &[(&[&str], &str, &str)] = &[
    (&["check"], "namespace", "Check only this namespace; with -f, that of the manifests without one"),
    (
        &["run"],
        "kubeconfig",
        "Path to the kubeconfig; defaults to $KUBECONFIG, ~/.kube/config or coffer-data/kubeconfig",
    ),
    (&["operator"], "namespace", "Watch only this namespace; defaults to all namespaces"),
    (&["operator", "plan"], "namespace", "Report only this namespace; defaults to all namespaces"),
    (&["operator", "hand-back"], "namespace", "Prepare only this namespace; defaults to all namespaces"),
    (&["operator", "detach"], "namespace", "Detach only this namespace; defaults to all namespaces"),
    (&["credentials"], "output", "Output format, which can also be csv"),
    (&["restarter"], "namespace", "Watch only this namespace; defaults to all namespaces"),
    (&["monitor"], "namespace", "Watch only this namespace; defaults to all namespaces"),
    (&["ui"], "namespace", "Namespace that the link opens; defaults to all namespaces"),
];

/// Parses the command line of this process. It ends the process after `--help` and on invalid usage.
pub(crate) fn parse() -> Cli {
    let mut command = parser();
    let arguments = crate::flags::go::translate(std::env::args_os().collect());
    let arguments = without_strategy(crate::cmd::apiserver::flags::kube_flags::translate(arguments));
    let matches = command.try_get_matches_from_mut(&arguments);
    let matches = matches.unwrap_or_else(|error| tips::add(error, &command, &arguments).exit());
    reject_inapplicable(&command, &matches)
        .and_then(|()| Cli::from_arg_matches(&matches))
        .unwrap_or_else(|error| error.exit())
}

/// Builds the command tree with only the flags that apply to each command, for manual pages and completions.
pub(crate) fn shown() -> Command {
    with_shared(false)
}

/// Builds the command tree for parsing. It also accepts the flags that do not apply, to reject them with a reason.
fn parser() -> Command {
    help::by_job(with_shared(true))
}

fn with_shared(accepts_all: bool) -> Command {
    let root = Cli::command();
    let shared: Vec<Arg> =
        root.get_arguments().filter(|argument| argument.is_global_set()).cloned().collect();
    let root = if accepts_all { root } else { root.mut_args(|argument| argument.global(false)) };
    configure_subcommands(root, &[], &shared, accepts_all)
}

/// Adds the examples, the headings and the `shared` flags to every subcommand below `command`, which is at `path`.
/// With `accepts_all`, the flags that do not apply are added too, but hidden.
fn configure_subcommands(command: Command, path: &[&str], shared: &[Arg], accepts_all: bool) -> Command {
    let names: Vec<String> =
        command.get_subcommands().map(|subcommand| subcommand.get_name().to_owned()).collect();
    names.iter().fold(command, |command, name| {
        let path: Vec<&str> = path.iter().copied().chain([name.as_str()]).collect();
        command.mut_subcommand(name, |subcommand| {
            let subcommand = examples::append(&path, subcommand);
            let mut subcommand = subcommand.mut_args(|flag| help::by_subject(path[0], flag));
            if CLUSTER_WIDE.contains(&path.as_slice()) {
                let all =
                    Arg::new("all_namespaces").short('A').long("all-namespaces").action(ArgAction::SetTrue);
                subcommand = subcommand.arg(all.conflicts_with("namespace").hide(true));
            }

            for argument in shared.iter().filter(|it| !is_own(&path, it.get_id().as_str())) {
                let id = argument.get_id().as_str();
                let argument = argument.clone().global(false);
                if applies(&path, id) {
                    let meaning = MEANINGS.iter().find(|(on, flag, _)| *on == path && *flag == id);
                    let argument = help::shared(path[0], argument);
                    subcommand = subcommand.arg(match meaning {
                        Some((_, _, text)) => argument.help(*text),
                        None => argument,
                    });
                } else if accepts_all {
                    subcommand = subcommand.arg(argument.hide(true));
                }
            }
            configure_subcommands(subcommand, &path, shared, accepts_all)
        })
    })
}

/// Rewrites kubectl's `--dry-run=client` and `--dry-run=server` to `--dry-run`, as each command has only one strategy.
fn without_strategy(mut arguments: Vec<OsString>) -> Vec<OsString> {
    for argument in arguments.iter_mut().take_while(|it| *it != "--") {
        if argument == "--dry-run=client" || argument == "--dry-run=server" {
            *argument = "--dry-run".into();
        }
    }
    arguments
}

/// Whether the command has a flag of its own with that name.
fn is_own(path: &[&str], id: &str) -> bool {
    path == ["apiserver"] && id == "request_timeout"
}

fn applies(path: &[&str], id: &str) -> bool {
    let flag = if CONNECTION_FLAGS.contains(&id) { "context" } else { id };
    is_own(path, id) || APPLICABLE.iter().any(|(command, flags)| *command == path && flags.contains(&flag))
}

/// Fails if the user has given a shared flag that does not apply to the selected command.
fn reject_inapplicable(command: &Command, matches: &ArgMatches) -> Result<(), clap::Error> {
    let mut path = Vec::new();
    let mut deepest = matches;
    while let Some((name, below)) = deepest.subcommand() {
        path.push(name);
        deepest = below;
    }

    let inapplicable = command.get_arguments().filter(|argument| argument.is_global_set()).find(|argument| {
        let id = argument.get_id().as_str();
        matches.value_source(id) == Some(ValueSource::CommandLine) && !applies(&path, id)
    });
    let lacks_format = matches.get_one("output") == Some(&Output::Csv) && path != ["credentials"];
    let text = match inapplicable {
        Some(argument) => format!("the argument '{argument}' has no effect on 'coffer {}'", path.join(" ")),
        None if lacks_format => "only 'coffer credentials' has the output format 'csv'".to_owned(),
        None => return Ok(()),
    };
    let named = path.iter().try_fold(command, |command, name| command.find_subcommand(name));
    let mut named = named.cloned().unwrap_or_else(|| command.clone());
    Err(named.error(ErrorKind::ArgumentConflict, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_lines_are_sound() {
        parser().debug_assert();
        shown().debug_assert();
    }

    /// Asserts that parsing `line` rejects the flag `expected`, or nothing if that is "".
    fn check(line: &str, expected: &str) {
        let mut command = parser();
        let matches = command.try_get_matches_from_mut(line.split(' ')).expect(line);
        let text = reject_inapplicable(&command, &matches).err().map(|error| error.to_string());
        match (text, expected) {
            (None, "") => {}
            (Some(text), flag) if !flag.is_empty() => {
                assert!(text.contains(&format!("'{flag}' has no effect on 'coffer")), "{line}: {text}");
            }
            (text, _) => panic!("{line}: {text:?}"),
        }
    }

    #[test]
    fn a_flag_that_would_do_nothing_is_refused_wherever_it_stands() {
        for (line, expected) in [
            ("coffer trace secret/db -n ns -o json --color never -v --kubeconfig f --context c", ""),
            ("coffer -n ns -o json --color never -v --kubeconfig f --context c trace secret/db", ""),
            ("coffer operator -n ns --kubeconfig f --context c -vv", ""),
            ("coffer keys derive --root-file f --seed s --group g --dimension d --revision 1 -o json", ""),
            ("coffer node --kubeconfig f --context c -vv", ""),
            ("coffer demo --color always -v", ""),
            ("coffer --as u trace -A -l a=b --as-group g --request-timeout 5 -o wide", ""),
            ("coffer operator plan -A", ""),
            (
                "coffer apiserver --request-timeout 5s --tls-cert-file f --tls-private-key-file f \
                 --service-account-issuer u --service-account-signing-key-file f --service-account-key-file f",
                "",
            ),
            ("coffer up --as u", "--as <USER>"),
            ("coffer demo -o json", "--output <FORMAT>"),
            ("coffer -o json demo", "--output <FORMAT>"),
            ("coffer up -n ns", "--namespace <NAMESPACE>"),
            ("coffer up --kubeconfig f", "--kubeconfig <FILE>"),
            ("coffer node -n ns", "--namespace <NAMESPACE>"),
            ("coffer operator -o json", "--output <FORMAT>"),
            ("coffer config check f -o json", "--output <FORMAT>"),
            ("coffer config --context c check f", "--context <NAME>"),
            ("coffer --context c config check f", "--context <NAME>"),
            ("coffer completion bash -v", "-v..."),
            ("coffer man --color never", "--color <WHEN>"),
        ] {
            check(line, expected);
        }
    }

    #[test]
    fn a_dry_run_takes_the_strategies_of_kubectl() {
        let words = |line: &str| Vec::from_iter(line.split(' ').map(OsString::from));
        assert_eq!(
            without_strategy(words("--dry-run=client --dry-run=server --dry-run=none -- --dry-run=client")),
            words("--dry-run --dry-run --dry-run=none -- --dry-run=client")
        );
    }

    /// ESO's default is 1, for all stores together.
    #[test]
    fn the_operator_works_on_16_of_each_store() {
        let operator = shown().find_subcommand("operator").expect("there").clone();
        let flag =
            operator.get_arguments().find(|argument| argument.get_id() == "concurrent").expect("there");
        assert_eq!(flag.get_default_values(), ["16"]);
    }

    #[test]
    fn every_row_names_a_command_and_its_flags() {
        for (path, flags) in APPLICABLE {
            let mut command = &shown();
            for name in *path {
                command = command.find_subcommand(name).expect(name);
            }
            for flag in *flags {
                let shown = command.get_arguments().any(|argument| argument.get_id() == flag);
                assert!(shown, "{path:?} {flag}");
            }
        }
    }
}
