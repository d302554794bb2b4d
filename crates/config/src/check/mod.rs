//! Checks a configuration file of any kind: upstream's errors with their positions, and warnings.

mod position;
mod report;
mod warnings;

use std::path::Path;
use std::sync::Arc;

use coffer_types::Value;
use coffer_types::codec::json::Decoded;
use coffer_types::encoding::to_utf8;
use coffer_types::meta::Meta as _;
use coffer_types::random::Random;

pub use self::position::Position;
pub use self::report::Finding;
use self::report::{Report, split_strict};
use crate::admission::{self, AdmissionConfiguration, CONFIGURABLE, Source, event_rate_limit};
use crate::document::{Read, Rejected, Stat, type_meta};
use crate::encryption::{self, KMS_V1_DEPRECATED, Reload, Transformers, Unconnected};
use crate::{ConfigError, Problem, audit, authentication, authorization, egress, tracing};

const ENCRYPTION: &str = "EncryptionConfiguration";

/// The kinds of configuration file that kube-apiserver's flags refer to.
const KINDS: [&str; 7] = [
    ENCRYPTION,
    "AdmissionConfiguration",
    "AuthenticationConfiguration",
    "AuthorizationConfiguration",
    "EgressSelectorConfiguration",
    "TracingConfiguration",
    "Policy",
];

/// Checks configuration files. Its fields supply everything that a check needs beyond the file's bytes.
pub struct Checker<'a> {
    /// Reads the files that an AdmissionConfiguration refers to.
    pub read: Read<'a>,
    /// Checks that the kubeconfigs and certificates that a file names exist.
    pub stat: Stat<'a>,
    /// Loads the kubeconfig of an authorization webhook.
    pub authorizer_kubeconfig: &'a dyn Fn(&Path) -> Result<(), String>,
    /// Loads the kubeconfig with the credentials for admission webhooks.
    pub admission_kubeconfig: &'a dyn Fn(&Path) -> Result<(), String>,
    /// The source of randomness, which building the encryption providers requires.
    pub random: Arc<dyn Random>,
    /// Whether the feature gate `KMSv1` is enabled.
    pub kms_v1: bool,
}

impl Checker<'_> {
    /// Returns the findings about `bytes`, the content of `file`.
    pub fn check(&self, file: &Path, bytes: &[u8]) -> Vec<Finding> {
        let (mut report, tree) = Report::open(file, bytes);
        if let Err(rejected) = self.check_by_kind(&mut report, bytes, &tree) {
            report.reject("", &tree, rejected);
        }
        report.findings
    }

    fn check_by_kind(&self, report: &mut Report<'_>, bytes: &[u8], tree: &Value) -> Result<(), Rejected> {
        match kind(bytes, tree)? {
            ENCRYPTION => self.encryption(report, bytes, tree),
            "AdmissionConfiguration" => self.admission(report, &admission::SCHEMA.decode(bytes)?),
            "AuthenticationConfiguration" => {
                authentication::parse(bytes, &[])?;
                report.warn("", warnings::authentication(tree));
            }
            "AuthorizationConfiguration" => self.authorization(report, bytes, tree)?,
            "EgressSelectorConfiguration" => {
                let errors = egress::validate(&egress::SCHEMA.decode(bytes)?, self.stat);
                if errors.is_empty() {
                    report.warn("", warnings::egress(tree));
                }
                for (path, error) in errors {
                    report.error(&path, error.to_string());
                }
            }
            "TracingConfiguration" => tracing::validate(bytes)?,
            "Policy" => _ = audit::Policy::decode(bytes)?,
            kind => {
                let result = AdmissionConfiguration::default().set_from_file(plugin_of(kind, tree)?, bytes);
                self.report_plugin(report, "", tree, result);
            }
        }
        Ok(())
    }

    fn encryption(&self, report: &mut Report<'_>, bytes: &[u8], tree: &Value) {
        let file = report.file.display().to_string();
        let mut warnings = Vec::new();
        let result = encryption::parse(&file, bytes, Reload::Never).and_then(|config| {
            warnings = warnings::encryption(&config);
            let mut plugins = Unconnected { allow_v1: self.kms_v1 };
            Transformers::build(&file, &config, self.random.clone(), &mut plugins)
        });

        // ConfigError removes keys from the message.
        let redacted = |problem| ConfigError { file: file.clone(), problem }.to_string();
        match result.map_err(|error| error.problem) {
            Ok(_) => {}
            Err(Problem::Decode(message)) => {
                for message in split_strict(&message) {
                    let position = report.index.decoding_error(&message, "", tree);
                    report.add(position, true, redacted(Problem::Decode(message)));
                }
            }
            Err(Problem::Invalid(errors)) => {
                for error in errors {
                    report.error(&error.field, redacted(Problem::Invalid(vec![error.clone()])));
                }
            }
            Err(problem) => {
                // An error about the feature gate is reported at the first KMS v1 provider.
                let is_gated =
                    matches!(&problem, Problem::Build(message) if message.contains(KMS_V1_DEPRECATED));
                let provider = warnings.iter().find(|(_, message)| is_gated && *message == warnings::KMS_V1);
                report.error(provider.map_or("resources", |(path, _)| path), redacted(problem));
            }
        }
        report.warn("", warnings);
    }

    fn authorization(&self, report: &mut Report<'_>, bytes: &[u8], tree: &Value) -> Result<(), Rejected> {
        match authorization::parse(bytes, self.stat) {
            Ok(config) => {
                for (index, authorizer) in config.authorizers.iter().enumerate() {
                    if let authorization::Authorizer::Webhook(webhook) = authorizer
                        && let Err(message) = (self.authorizer_kubeconfig)(&webhook.kubeconfig)
                    {
                        report.error(
                            &format!("authorizers[{index}].webhook.connectionInfo.kubeConfigFile"),
                            message,
                        );
                    }
                }
                report.warn("", warnings::authorization(tree));
            }
            Err(Rejected::Invalid(errors)) => {
                for error in errors {
                    // Upstream's paths omit `webhook`.
                    let path = match error.field.split_once("].") {
                        None | Some((_, "type" | "name" | "webhook")) => error.field.clone(),
                        Some((authorizer, field)) => format!("{authorizer}].webhook.{field}"),
                    };
                    report.error(&path, error.to_string());
                }
            }
            Err(Rejected::Other(_)) => {
                for (index, entry) in tree.items_at(&["authorizers"]).iter().enumerate() {
                    if let Some((field, message)) = authorization::unusable(entry) {
                        report.error(&format!("authorizers[{index}].{field}"), message);
                    }
                }
            }
            Err(rejected) => return Err(rejected),
        }
        Ok(())
    }

    fn admission(&self, report: &mut Report<'_>, tree: &Value) {
        let mut config = AdmissionConfiguration::default();
        for (index, plugin, source) in admission::entries(report.file, tree) {
            match source {
                Source::Inline(document) => {
                    let result = config.set(plugin, document.clone());
                    self.report_plugin(
                        report,
                        &format!("plugins[{index}].configuration"),
                        &document.object,
                        result,
                    );
                }
                Source::File(path) => match admission::open(&path, self.read) {
                    Ok(bytes) => {
                        let (mut nested, tree) = Report::open(&path, &bytes);
                        self.report_plugin(&mut nested, "", &tree, config.set_from_file(plugin, &bytes));
                        report.findings.append(&mut nested.findings);
                    }
                    Err(message) => report.error(&format!("plugins[{index}].path"), message),
                },
            }
        }
        report.warn("", warnings::admission(tree));
    }

    /// Reports the `result` of reading `tree`, a plugin's configuration at the path `base`. If the configuration is
    /// valid, its kubeconfig is checked and warnings are added.
    fn report_plugin(&self, report: &mut Report<'_>, base: &str, tree: &Value, result: Result<(), Rejected>) {
        if let Err(rejected) = result {
            return report.reject(base, tree, rejected);
        }

        let kubeconfig = tree.str_at(&["kubeConfigFile"]);
        if tree.kind() == "WebhookAdmissionConfiguration"
            && !kubeconfig.is_empty()
            && let Err(message) = (self.admission_kubeconfig)(Path::new(kubeconfig))
        {
            report.error(&position::join(base, "kubeConfigFile"), message);
        }
        report.warn(base, warnings::plugin(tree));

        // Upstream ignores unknown fields in the configuration of EventRateLimit, so they are only warnings.
        let lenient = event_rate_limit::SCHEMA;
        if lenient.api_versions.contains(&tree.api_version())
            && let Err(unknown) = lenient.check(Decoded { object: tree.clone(), strict_errors: Vec::new() })
        {
            for message in split_strict(&unknown.to_string()) {
                report.add(report.index.decoding_error(&message, base, tree), false, message);
            }
        }
    }
}

/// Returns the kind of configuration as which a file is checked. One that may contain encryption keys counts as an
/// EncryptionConfiguration, whose errors redact them.
fn kind<'t>(bytes: &[u8], tree: &'t Value) -> Result<&'t str, Rejected> {
    match tree.kind() {
        _ if tree.get("resources").is_some() => Ok(ENCRYPTION),
        "" if tree.as_object().is_none() => {
            // The file did not parse as an object, so its kind is guessed from the words in it.
            let source = to_utf8(bytes).unwrap_or_default();
            let source = String::from_utf8_lossy(source.expose());
            let has_word = |word: &&str| source.split(|c: char| !c.is_alphanumeric()).any(|it| it == *word);
            let named = KINDS.into_iter().chain(CONFIGURABLE.map(|(_, kind)| kind)).find(has_word);
            let has_keys = ["EncryptionConfig", "providers"].iter().any(has_word);
            // The parser's message can quote a file of any kind, such as a key.
            let why = match crate::document::parse(bytes) {
                Ok(_) if tree.is_null() => "the file is empty",
                Ok(_) => "the file is not an object with apiVersion and kind",
                Err(_) => "the file is not valid YAML or JSON, and names no kind",
            };
            named.or(has_keys.then_some(ENCRYPTION)).ok_or_else(|| Rejected::Decode(why.to_owned()))
        }
        "EncryptionConfig" => Ok(ENCRYPTION),
        kind => Ok(kind),
    }
}

/// Returns the name of an admission plugin whose configuration has this `kind`.
fn plugin_of(kind: &str, tree: &Value) -> Result<&'static str, Rejected> {
    if !tree.is_null() && type_meta(tree)?.0.starts_with("resourcequota.") {
        return Ok("ResourceQuota");
    }
    CONFIGURABLE.into_iter().find_map(|(plugin, known)| (known == kind).then_some(plugin)).ok_or_else(|| {
        Rejected::Decode(format!(
            "kind must be {}, or the kind of an admission plugin's configuration",
            KINDS.join(", ")
        ))
    })
}
