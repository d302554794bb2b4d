//! Turns the admission and serving flags of `coffer apiserver` into settings.

use std::path::Path;

use coffer_admission::Plugins;
use coffer_admission::selection::Selection;
use coffer_config::admission::AdmissionConfiguration;
use coffer_server::controllers;
use coffer_server::flags::Review;
use coffer_server::serve::options::Options;

use crate::cmd::apiserver::flags::Apiserver;
use crate::exit::Failure;
use crate::{config_files, environment};

/// The settings that only `coffer apiserver` changes.
pub(crate) struct Customization {
    pub(crate) admission: Plugins,
    pub(crate) controllers: controllers::Selection,
    pub(crate) serving: Options,
}

impl Customization {
    /// Builds the settings, and adds its warnings to `review`. A failure lists all rejected flags at once.
    pub(crate) fn load(flags: &Apiserver, review: &mut Review) -> Result<Self, Failure> {
        let serving = flags.serving.options().map_err(|error| review.rejected.push(error));
        let selection = Selection::parse(&flags.enable_admission_plugins, &flags.disable_admission_plugins)
            .map_err(|errors| review.rejected.extend(errors));
        let controllers = controllers::Selection::parse(&flags.controllers)
            .map_err(|error| review.rejected.push(format!("--controllers or COFFER_CONTROLLERS: {error}")));

        if flags.audit_log.audit_policy_file.is_some() && flags.audit_log.audit_log_path.is_none() {
            review
                .rejected
                .push("--audit-policy-file: no event is recorded without --audit-log-path".to_owned());
        }
        if !matches!(flags.endpoint_reconciler_type.as_str(), "lease" | "none") {
            review.rejected.push("--endpoint-reconciler-type: must be lease or none".to_owned());
        }
        let files = check_unused_files(flags, review);

        let (Ok(serving), Ok(selection), Ok(controllers), []) =
            (serving, selection, controllers, review.rejected.as_slice())
        else {
            return Err(Failure::usage(review.rejected.join("\ncoffer: "))
                .next("remove or correct these flags; docs/reference/apiserver-flags.md lists all flags"));
        };
        files?;

        if controllers.is_empty() && flags.controllers.iter().all(|item| item.starts_with('-')) {
            review.ignored.push(
                "warning: --controllers only omits names, so none runs; add * to run the others".to_owned(),
            );
        }
        let missing = selection.missing().join(", ");
        if !missing.is_empty() {
            review.ignored.push(format!("these admission plugins are not implemented: {missing}"));
        }

        let mut admission = plugins(flags, selection, review)?;
        admission.deny_privileged = !flags.allow_privileged;
        Ok(Self { admission, controllers, serving })
    }
}

/// Builds the enabled admission plugins with their settings from `--admission-control-config-file`.
fn plugins(flags: &Apiserver, selection: Selection, review: &mut Review) -> Result<Plugins, Failure> {
    const FLAG: &str = "--admission-control-config-file";
    let config = match &flags.admission_control_config_file {
        None => AdmissionConfiguration::default(),
        Some(file) => {
            let bytes = config_files::read_for(FLAG, file)?;
            AdmissionConfiguration::load(file, &bytes, &config_files::read, &|name| selection.contains(name))
                .map_err(|error| invalid(file, error))?
        }
    };
    for name in &config.ignored {
        review.ignored.push(format!("{FLAG}: the entry {name:?} is ignored: no enabled plugin reads it"));
    }
    Plugins::new(selection, config, &environment::variables())
        .map_err(|error| Failure::problem(error).next(format!("configure the plugin in {FLAG}")))
}

/// Validates the tracing and egress files. Neither has an effect, so an egress file that needs a proxy is rejected.
fn check_unused_files(flags: &Apiserver, review: &mut Review) -> Result<(), Failure> {
    const EGRESS: &str = "--egress-selector-config-file";
    if let Some(file) = &flags.egress_selector_config_file
        && coffer_config::egress::uses_proxy(&config_files::read_for(EGRESS, file)?, &config_files::stat)
            .map_err(|error| {
                invalid(file, format!("failed to validate egress selector configuration: {error}"))
            })?
    {
        review
            .rejected
            .push(format!("{EGRESS}: connections would bypass the proxy; only Direct is supported"));
    }
    let Some(file) = &flags.unhonoured.tracing_config_file else { return Ok(()) };
    coffer_config::tracing::validate(&config_files::read_for("--tracing-config-file", file)?)
        .map_err(|error| invalid(file, format!("failed to validate tracing configuration: {error}")))
}

fn invalid(file: &Path, message: String) -> Failure {
    Failure::problem(message).next(format!("check it with: coffer config check {}", file.display()))
}
