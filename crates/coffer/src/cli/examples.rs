//! The examples with which the help of the everyday commands ends.

use clap::Command;

/// What an example does, and its line for a shell.
type Example = (&'static str, &'static str);

/// The examples of each command, with the most common use first.
const EXAMPLES: &[(&[&str], &[Example])] = &[
    (
        &["trace"],
        &[
            ("List the Secrets of the cluster that need attention", "coffer trace -A"),
            (
                "Show where a Secret comes from, and which pods have an old value",
                "coffer trace secret/db -n shop",
            ),
            ("Wait until everything has the new value", "coffer trace secret/db --wait --timeout 30m"),
            ("Find every copy of a leaked value", "coffer trace --value-file leaked.txt"),
        ],
    ),
    (
        &["rotate"],
        &[
            ("Show what a rotation would do", "coffer rotate es/db --dry-run"),
            ("Rotate, and wait until nobody holds the old credential", "coffer rotate es/db --wait"),
            ("Show what a rotation waits for", "coffer rotate es/db --status"),
            ("Go back to the previous value", "coffer rotate es/db --undo --wait"),
            (
                "Replace a leaked credential, even if that interrupts its holders",
                "coffer rotate es/db --emergency --wait",
            ),
        ],
    ),
    (
        &["restart"],
        &[
            ("Restart the workloads that have an old value of a Secret", "coffer restart secret/db --wait"),
            ("Show what would be restarted in the whole cluster", "coffer restart -A --dry-run"),
            ("Show what unfinished restarts wait for", "coffer restart -A --status"),
        ],
    ),
    (
        &["refresh"],
        &[
            ("Get a value that has changed in the store", "coffer refresh es/db -n shop"),
            ("Refresh the ExternalSecret that writes a Secret", "coffer refresh secret/db"),
        ],
    ),
    (
        &["credentials"],
        &[
            ("List the credentials of the cluster, the most urgent first", "coffer credentials -A"),
            ("Write them to a spreadsheet", "coffer credentials -A -o csv > credentials.csv"),
            (
                "Fail if one is old or expires soon",
                "coffer credentials -A --older-than 90d --expires-within 14d",
            ),
        ],
    ),
    (
        &["setup"],
        &[
            (
                "Take the server and the user from the Secret and its consumers",
                "coffer setup secret/db > rotation.yaml",
            ),
            (
                "Name the server, if they do not show it",
                "coffer setup secret/db --engine postgresql --host db.example.com > rotation.yaml",
            ),
            ("Keep the name of a PostgreSQL user", "coffer setup secret/db --in-place > rotation.yaml"),
            (
                "Write the files for the whole cluster, with no administrator in a team's namespace",
                "coffer setup -A --server db.example.com --output-dir rotation",
            ),
        ],
    ),
    (
        &["check"],
        &[
            ("Test the installation", "coffer check"),
            ("Find out why a Secret does not arrive in a namespace", "coffer check -n shop"),
            ("Validate a folder of manifests", "coffer check -f apps/"),
            (
                "Validate a chart in CI, where a warning fails too",
                "helm template shop ./chart | coffer check --strict -f -",
            ),
        ],
    ),
    (
        &["ui"],
        &[
            ("Serve the console for the current context", "coffer ui"),
            (
                "Use a fixed port, and read no external store",
                "coffer ui --listen 127.0.0.1:8800 --skip-source",
            ),
        ],
    ),
    (
        &["demo"],
        &[
            ("Watch a rotation, and then explore its server", "coffer demo"),
            ("Watch a failover between two sites, and exit", "coffer demo --dr --once"),
        ],
    ),
    (
        &["store", "check"],
        &[
            ("Find out why a store is not ready", "coffer store check vault -n shop"),
            ("Test every store of the cluster", "coffer store check -A"),
        ],
    ),
    (
        &["template"],
        &[(
            "Print the Secret that an ExternalSecret builds from these values",
            "coffer template -f db.yaml --data values.json",
        )],
    ),
    (
        &["import"],
        &[
            ("Import ./.env", "coffer import secret/app"),
            ("Preview another file", "coffer import secret/app -f production.env -n shop --dry-run"),
            ("Also remove the keys of deleted lines", "coffer import secret/app --prune"),
            ("Read from a pipe", "sops decrypt secrets.env | coffer import secret/app -f -"),
        ],
    ),
];

/// Ends the help of the command at `path` with its examples, if it has any.
pub(crate) fn append(path: &[&str], command: Command) -> Command {
    let Some((_, examples)) = EXAMPLES.iter().find(|(name, _)| *name == path) else {
        return command;
    };

    let header = *command.get_styles().get_header();
    let mut text = command.get_after_help().map(|notes| format!("{notes}\n\n")).unwrap_or_default();
    text += &format!("{header}Examples:{header:#}");
    for (purpose, line) in *examples {
        text += &format!("\n  # {purpose}\n  {line}");
    }
    command.after_help(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::shared;

    #[test]
    fn every_example_parses_as_its_own_command() {
        for (path, examples) in EXAMPLES {
            for (_, line) in *examples {
                let mut parts = line.split(['|', '>']).map(str::trim);
                let invocation = parts.find(|part| part.starts_with("coffer ")).expect(line);
                let words = Vec::from_iter(invocation.split(' '));
                assert!(words[1..].starts_with(path), "{line} is no example of {path:?}");

                if let Err(error) = shared::shown().try_get_matches_from(words) {
                    panic!("{line}: {error}");
                }
            }
        }
    }
}
