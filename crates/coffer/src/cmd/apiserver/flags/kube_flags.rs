//! kube-apiserver's flags that are ignored or rejected, and its spellings.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use coffer_server::flags::{self, Flag, Review, Treatment};

use crate::flags::go::GoBool as _;

/// The flags of kube-apiserver that were given, and that Coffer ignores or rejects.
#[derive(Debug, Clone)]
pub(crate) struct Unhonoured {
    pub(crate) review: Review,
    pub(crate) tracing_config_file: Option<PathBuf>,
}

fn unhonoured() -> impl Iterator<Item = Flag> {
    flags::all().filter(|flag| !matches!(flag.treatment, Treatment::Honoured(_)))
}

impl Args for Unhonoured {
    fn augment_args(command: Command) -> Command {
        command.args(unhonoured().map(|flag| {
            let argument = Arg::new(flag.name).long(flag.name).hide(true);
            match flag.is_bool {
                true => argument.go_bool(false).default_value(None),
                false => argument.action(ArgAction::Append).allow_negative_numbers(true),
            }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Unhonoured {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let values = |name| matches.get_many::<String>(name).into_iter().flatten();
        let mut review = Review::default();
        for flag in unhonoured() {
            if !flag.is_bool {
                values(flag.name).for_each(|value| review.flag(flag, value));
            } else if let Some(value) = matches.get_one::<bool>(flag.name) {
                review.flag(flag, &value.to_string());
            }
        }
        let tracing = values("tracing-config-file").next_back().filter(|file| !file.is_empty());
        Ok(Self { review, tracing_config_file: tracing.map(PathBuf::from) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

/// Selects the command `apiserver` if the program is called as `kube-apiserver`. For that command, it also rewrites
/// klog's `-v=2` and `-v 2` to use `--v`.
pub(crate) fn translate(mut arguments: Vec<OsString>) -> Vec<OsString> {
    if arguments.first().is_some_and(|program| Path::new(program).ends_with("kube-apiserver")) {
        arguments.insert(1, "apiserver".into());
    }
    if arguments.get(1).is_none_or(|command| command != "apiserver") {
        return arguments;
    }

    let mut precedes_number = false;
    for argument in arguments.iter_mut().rev() {
        let word = argument.to_string_lossy().into_owned();
        if word.starts_with("-v=") || (word == "-v" && precedes_number) {
            *argument = format!("-{word}").into();
        }
        precedes_number = word.parse::<u32>().is_ok();
    }
    arguments
}
