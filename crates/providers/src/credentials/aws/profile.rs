//! Profiles in the shared `config` and `credentials` files.
//!
//! A profile that names credentials either supplies them or is an error. It never leads to the node's role.

use std::collections::BTreeMap;

use coffer_types::SecretBytes;

use super::AccessKey;
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::credentials::oauth::text;

/// The settings of an AWS profile that Coffer rejects, because they need a program, a browser or a person.
const UNSUPPORTED: [&str; 7] = [
    "credential_process",
    "sso_session",
    "sso_start_url",
    "sso_account_id",
    "sso_role_name",
    "login_session",
    "mfa_serial",
];

/// How to obtain the selected profile's credentials: from `base`, through each of `roles` in order.
pub(super) struct Chain {
    pub(super) base: Base,
    pub(super) roles: Vec<Role>,
}

/// Where an AWS profile gets its first credentials, with which it then assumes its roles.
pub(super) enum Base {
    Key(AccessKey),
    WebIdentity {
        token_file: String,
        role: Role,
    },
    Container,
    Instance,
    /// The profile names no credentials, so the container's or else the instance's apply.
    Host,
}

/// A role to assume.
pub(super) struct Role {
    pub(super) arn: String,
    pub(super) session_name: Option<String>,
    pub(super) external_id: Option<String>,
    pub(super) duration_seconds: Option<String>,
}

impl Role {
    /// The role `arn` with default settings.
    pub(super) fn named(arn: &str) -> Self {
        Self { arn: arn.to_owned(), session_name: None, external_id: None, duration_seconds: None }
    }
}

/// The settings of each profile.
#[derive(Default)]
struct Profiles(BTreeMap<String, Profile>);

#[derive(Default)]
struct Profile(BTreeMap<String, SecretBytes>);

impl Chain {
    /// Reads the profile that `AWS_PROFILE` names, or else `default` if it exists.
    pub(super) async fn load(context: &ProviderContext) -> Result<Self> {
        let mut profiles = Profiles::default();
        // The credentials file is read last, because it takes precedence.
        for (variable, file) in
            [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")]
        {
            let content = match (context.variable(variable), context.variable("HOME")) {
                (Some(path), _) => {
                    Some(context.read_file(path).await.map_err(|error| error.context(variable))?)
                }
                (None, Some(home)) => context.read_file(&format!("{home}/.aws/{file}")).await.ok(),
                (None, None) => None,
            };
            if let Some(content) = content {
                profiles.add(&String::from_utf8_lossy(content.expose()), file == "config");
            }
        }

        match context.variable("AWS_PROFILE").or_else(|| context.variable("AWS_DEFAULT_PROFILE")) {
            None if !profiles.0.contains_key("default") => Ok(Self { base: Base::Host, roles: Vec::new() }),
            name => profiles.chain(name.unwrap_or("default"), context),
        }
    }
}

impl Profiles {
    /// Parses one INI file, and adds its settings to the profiles. In the `config` file, a section's name starts
    /// with `profile`, except for `default`.
    fn add(&mut self, content: &str, is_config: bool) {
        let mut section = None;
        let mut block_indent = None;
        for raw in content.trim_start_matches('\u{feff}').lines() {
            let line = without_comment(raw).trim();
            let indent = raw.len() - raw.trim_start().len();
            if let Some((header, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                let name = match header.split_whitespace().collect::<Vec<_>>().as_slice() {
                    ["profile", name @ ..] if is_config => Some(name.join(" ")),
                    name if !is_config || name == ["default"] => Some(name.join(" ")),
                    _ => None,
                };
                section = name.map(|name| self.0.entry(name).or_default());
                block_indent = None;
            } else if let (Some(profile), Some((key, value))) = (&mut section, line.split_once(['=', ':']))
                // A setting without a value opens a block of more deeply indented settings for one service.
                && block_indent.is_none_or(|outer| indent <= outer)
            {
                let value = value.trim().trim_matches(['"', '\'']);
                block_indent = value.is_empty().then_some(indent);
                if !value.is_empty() {
                    profile.0.insert(key.trim().to_ascii_lowercase(), value.to_owned().into());
                }
            }
        }
    }

    /// Follows `source_profile` from the profile `selected` to one that has credentials.
    ///
    /// The result has the first credentials (`base`), and the roles to assume with them, in order. `Base::Host` stands
    /// for the credentials of the container or instance.
    fn chain(&self, selected: &str, context: &ProviderContext) -> Result<Chain> {
        let mut name = selected.to_owned();
        let mut roles = Vec::new();
        let mut visited = Vec::new();
        loop {
            let invalid = |cause: &str| invalid(&name, cause);
            let profile = self.0.get(&name).ok_or_else(|| {
                invalid("does not exist; check its name, AWS_CONFIG_FILE and AWS_SHARED_CREDENTIALS_FILE")
            })?;
            let key = profile.key().map_err(invalid)?;

            // The key of a source profile is used without that profile's role.
            if let Some(key) = key.clone().filter(|_| !visited.is_empty()) {
                return Ok(Chain { base: Base::Key(key), roles });
            }
            if visited.contains(&name) {
                return Err(invalid("is part of a source_profile cycle"));
            }

            // Reject a setting that Coffer lacks, unless the profile simply uses its access key.
            let role = profile.role();
            let unsupported = UNSUPPORTED.into_iter().find(|setting| profile.0.contains_key(*setting));
            if let Some(setting) = unsupported.filter(|_| key.is_none() || role.is_some()) {
                return Err(invalid(&format!(
                    "uses {setting}, which Coffer does not support; use an access key, web_identity_token_file, \
                     or a role with credential_source"
                )));
            }

            // Only a role with a `source_profile` continues the loop. Each role goes to the front, because the walk
            // runs from the role that is assumed last to the first.
            let [source_profile, source, token_file] =
                ["source_profile", "credential_source", "web_identity_token_file"]
                    .map(|key| profile.text(key));
            let base = match (role, source_profile, source, token_file) {
                (None, None, None, None) if visited.is_empty() => key.map_or(Base::Host, Base::Key),
                (None, None, None, None) => return Err(invalid("is a source_profile without credentials")),
                (None, ..) => return Err(invalid("needs role_arn")),
                (Some(role), None, None, Some(token_file)) => Base::WebIdentity { token_file, role },
                (Some(role), None, Some(source), None) => {
                    roles.insert(0, role);
                    credential_source(&source, context).map_err(invalid)?
                }
                (Some(role), Some(source), None, None) => {
                    roles.insert(0, role);
                    visited.push(name.clone());
                    name = source;
                    continue;
                }
                (Some(role), None, None, None) => {
                    roles.insert(0, role);
                    key.map_or(Base::Host, Base::Key)
                }
                _ => {
                    return Err(invalid(
                        "may set only one of source_profile, credential_source and web_identity_token_file",
                    ));
                }
            };
            return Ok(Chain { base, roles });
        }
    }
}

impl Profile {
    fn text(&self, key: &str) -> Option<String> {
        Some(text(self.0.get(key)?).ok()?.to_owned())
    }

    fn key(&self) -> Result<Option<AccessKey>, &'static str> {
        let [id, secret, session_token] = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"]
            .map(|key| self.0.get(key).cloned());
        match (id, secret) {
            (Some(id), Some(secret)) => Ok(Some(AccessKey { id, secret, session_token, expiry: None })),
            (None, None) => Ok(None),
            _ => Err("needs both aws_access_key_id and aws_secret_access_key"),
        }
    }

    fn role(&self) -> Option<Role> {
        Some(Role {
            arn: self.text("role_arn")?,
            session_name: self.text("role_session_name"),
            external_id: self.text("external_id"),
            duration_seconds: self.text("duration_seconds"),
        })
    }
}

fn credential_source(source: &str, context: &ProviderContext) -> Result<Base, &'static str> {
    match source {
        "Ec2InstanceMetadata" => Ok(Base::Instance),
        "EcsContainer" => Ok(Base::Container),
        "Environment" => AccessKey::from_variables(context)
            .map(Base::Key)
            .ok_or("has credential_source Environment, but AWS_ACCESS_KEY_ID is not set"),
        _ => Err("needs a credential_source of Ec2InstanceMetadata, EcsContainer or Environment"),
    }
}

/// Removes a line's comment, which starts with `#` or `;` at the start of the line or after white space.
fn without_comment(line: &str) -> &str {
    let mut marks = line.match_indices(['#', ';']).map(|(offset, _)| &line[..offset]);
    marks.find(|before| before.is_empty() || before.ends_with([' ', '\t'])).unwrap_or(line)
}

fn invalid(profile: &str, cause: &str) -> ProviderError {
    config(format!("the operator's AWS profile {profile:?} {cause}"))
}
