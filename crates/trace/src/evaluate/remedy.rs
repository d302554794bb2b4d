//! What a person can do about a finding, and the command for that.

use coffer_inventory::external::External;
use coffer_model::ObjectRef;
use coffer_model::annotations::rotation::PAUSED;
use coffer_runtime::api::ObjectKey;

use crate::output::waiver::Waiver;
use crate::search::options::Options;

/// The next step for a finding. A variant with a `command` gets it from the part of the report that has built it.
pub(super) enum Remedy<'a> {
    ContinueChange {
        command: &'a str,
    },
    Describe(&'a ObjectRef),
    /// Run `kubectl describe` on a custom resource, given as `PLURAL.GROUP/NAME`.
    DescribeCustomResource(&'a str),
    DescribePod(&'a str),
    Refresh(&'a External),
    /// End the pause of an ExternalSecret, during which it ignores a request to refresh.
    Resume(&'a ObjectRef),
    Audit,
    Rewrite,
    Restart {
        command: &'a str,
    },
    RemoveRecord {
        command: &'a str,
    },
    /// A person accepts that something was not checked.
    AcceptGap(Waiver),
    /// A person states that an object works without the old value.
    AcknowledgeHolder(Waiver),
}

impl Remedy<'_> {
    pub(super) fn waiver(&self) -> Option<&Waiver> {
        match self {
            Self::AcceptGap(waiver) | Self::AcknowledgeHolder(waiver) => Some(waiver),
            _ => None,
        }
    }

    /// Returns the phrase that introduces the command in a report, such as "restart it".
    pub(super) fn purpose(&self) -> &'static str {
        match self {
            Self::ContinueChange { .. } => "next",
            Self::Describe(_) | Self::DescribeCustomResource(_) | Self::DescribePod(_) | Self::Audit => "see",
            Self::Refresh(external) => external.refresh_action(),
            Self::Resume(_) => "it is paused; to resume it",
            Self::Rewrite => "rewrite it",
            Self::Restart { .. } => "restart it",
            Self::RemoveRecord { .. } => "to remove it",
            Self::AcceptGap(_) => "to pass without that, add",
            Self::AcknowledgeHolder(_) => "if it works without the old value, add",
        }
    }

    /// Returns the command line that carries out this remedy for `secret`, or the `--acknowledge` flag to add.
    pub(super) fn command(&self, secret: &ObjectKey, options: &Options) -> String {
        let line = |program, arguments: &[&str]| options.command(program, &secret.namespace, arguments);
        match self {
            Self::ContinueChange { command } | Self::Restart { command } | Self::RemoveRecord { command } => {
                (*command).to_owned()
            }
            Self::Describe(object) => line("kubectl describe", &[&object.to_string()]),
            Self::DescribeCustomResource(argument) => line("kubectl describe", &[argument]),
            Self::DescribePod(name) => line("kubectl describe pod", &[name]),
            Self::Refresh(external) => {
                let annotate = line("kubectl annotate externalsecret", &[&external.object.name]);
                format!("{annotate} force-sync=$(date +%s) --overwrite")
            }
            Self::Resume(external) => {
                line("kubectl annotate externalsecret", &[&external.name, &format!("{PAUSED}-")])
            }
            Self::Audit => format!("coffer audit --api-server{}", options.quoted_connection_flags()),
            Self::Rewrite => {
                let get = line("kubectl get secret", &[&secret.name, "-o", "yaml"]);
                let replace = line("kubectl replace", &["-f", "-"]);
                format!("{get} | {replace}")
            }
            Self::AcceptGap(waiver) | Self::AcknowledgeHolder(waiver) => waiver.flag(),
        }
    }
}
