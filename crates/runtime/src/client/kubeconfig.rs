//! The kubeconfig format and client-go's validation of it.

use std::collections::BTreeMap;
use std::path::Path;

use coffer_types::codec::{json, yaml};
use serde::Deserialize;
use serde_json::Value as Json;

use super::exec::Exec;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Kubeconfig {
    #[serde(rename = "apiVersion")]
    api_version: String,
    kind: String,
    pub(super) current_context: String,
    pub(super) clusters: Vec<Entry>,
    pub(super) contexts: Vec<Entry>,
    pub(super) users: Vec<Entry>,
}

/// An item of a kubeconfig's `clusters`, `contexts` or `users`. Only its name and the field for its list are set.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) cluster: Cluster,
    pub(super) context: Context,
    pub(super) user: User,
}

#[derive(Default, Clone, Deserialize)]
#[serde(default)]
pub(super) struct Context {
    pub(super) cluster: String,
    pub(super) user: String,
    pub(super) namespace: String,
}

#[derive(Default, Clone, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Cluster {
    pub(super) server: String,
    pub(super) tls_server_name: String,
    pub(super) insecure_skip_tls_verify: bool,
    pub(super) certificate_authority: String,
    pub(super) certificate_authority_data: String,
    pub(super) proxy_url: String,
    pub(super) disable_compression: bool,
    pub(super) extensions: Vec<Json>,
}

#[derive(Default, Clone, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct User {
    pub(super) client_certificate: String,
    pub(super) client_certificate_data: String,
    pub(super) client_key: String,
    pub(super) client_key_data: String,
    pub(super) token: String,
    #[serde(rename = "tokenFile")]
    pub(super) token_file: String,
    pub(super) username: String,
    pub(super) password: String,
    #[serde(rename = "as")]
    pub(super) as_user: String,
    pub(super) as_uid: String,
    pub(super) as_groups: Vec<String>,
    pub(super) as_user_extra: BTreeMap<String, Vec<String>>,
    pub(super) auth_provider: Option<Json>,
    pub(super) exec: Option<Exec>,
}

/// Decodes YAML or JSON. Errors give a line at most, because the parser quotes its input.
pub(super) fn document(bytes: &[u8]) -> Result<Json, String> {
    const INVALID: &str = "it is not valid YAML or JSON";
    let decoded = || {
        let decoded = yaml::decode_untyped(bytes).map_err(|error| {
            let line =
                error.0.split("line ").nth(1).and_then(|rest| rest.split(':').next()?.parse::<u16>().ok());
            line.map_or_else(|| INVALID.to_owned(), |line| format!("{INVALID} (line {line})"))
        })?;
        let mut encoded = Vec::new();
        json::encode_untyped(&decoded.object, &mut encoded);
        serde_json::from_slice(&encoded).map_err(|_| INVALID.to_owned())
    };
    let mut document = serde_json::from_slice(bytes).or_else(|_| decoded())?;
    drop_nulls(&mut document);
    Ok(document)
}

/// Removes the `null` fields of a kubeconfig at every depth, because client-go reads them as absent.
fn drop_nulls(value: &mut Json) {
    match value {
        Json::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(drop_nulls);
        }
        Json::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

impl Kubeconfig {
    /// Parses one file; its relative paths are resolved against `directory`.
    pub(super) fn parse(bytes: &[u8], directory: &Path) -> Result<Self, String> {
        let mut file: Self = match document(bytes)? {
            Json::Null => Self::default(),
            document @ Json::Object(_) => serde_path_to_error::deserialize(document)
                .map_err(|error| format!("{} has the wrong type", error.path()))?,
            _ => return Err("it is not a YAML or JSON object".to_owned()),
        };

        if !matches!((file.api_version.as_str(), file.kind.as_str()), ("" | "v1", "" | "Config")) {
            return Err("it must have apiVersion v1 and kind Config".to_owned());
        }

        for list in [&mut file.clusters, &mut file.contexts, &mut file.users] {
            list.sort_by(|left, right| left.name.cmp(&right.name));
            if let Some(pair) = list.windows(2).find(|pair| pair[0].name == pair[1].name) {
                return Err(format!("the name {:?} occurs twice in one list", pair[0].name));
            }
            list.iter_mut().for_each(|entry| entry.resolve_paths(directory));
        }
        Ok(file)
    }

    /// Adds the entries of a file that comes later in `KUBECONFIG`. Look-ups take the first entry of a name, so earlier
    /// files win.
    pub(super) fn merge(&mut self, later: Self) {
        if self.current_context.is_empty() {
            self.current_context = later.current_context;
        }
        self.clusters.extend(later.clusters);
        self.contexts.extend(later.contexts);
        self.users.extend(later.users);
    }
}

impl Entry {
    fn resolve_paths(&mut self, directory: &Path) {
        let User { client_certificate, client_key, token_file, exec, .. } = &mut self.user;
        // A bare command is looked up in PATH.
        let command = exec.as_mut().map(|exec| &mut exec.command).filter(|command| command.contains('/'));
        let files = [&mut self.cluster.certificate_authority, client_certificate, client_key, token_file];
        for path in files.into_iter().chain(command).filter(|path| !path.is_empty()) {
            *path = directory.join(&*path).to_string_lossy().into_owned();
        }
    }
}

impl User {
    pub(super) fn has_certificate(&self) -> bool {
        !self.client_certificate.is_empty() || !self.client_certificate_data.is_empty()
    }

    pub(super) fn validate(&self) -> Result<(), String> {
        let has_token = !self.token.is_empty() || !self.token_file.is_empty();
        if has_token && !(self.username.is_empty() && self.password.is_empty()) {
            return Err("its user has both a token and a username or password".to_owned());
        }
        let has_impersonation_details =
            !(self.as_uid.is_empty() && self.as_groups.is_empty() && self.as_user_extra.is_empty());
        if has_impersonation_details && self.as_user.is_empty() {
            return Err("as-uid, as-groups and as-user-extra require \"as\"".to_owned());
        }
        match (&self.exec, &self.auth_provider) {
            (Some(_), Some(_)) => Err("its user has both exec and auth-provider".to_owned()),
            (Some(exec), None) => exec.validate(),
            (None, _) => Ok(()),
        }
    }
}
