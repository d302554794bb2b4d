//! Where tokens come from: a file, or an AppRole login.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coffer_types::SecretBytes;
use serde_json::json;

use super::client::Client;
use crate::backend::BackendError;

/// The pauses in seconds before rejected credentials are tried again; the last one repeats. By default, five
/// failures lock a role out, and the count starts again after 15 minutes without one.
const REJECTION_PAUSES: [u64; 4] = [30, 90, 270, 960];
/// The size limit of a file with a token or an ID. A batch token has a few hundred bytes.
const LARGEST_FILE: usize = 16 * 1024;

/// An AppRole login. Its files are read again for each login.
#[derive(Debug, Clone)]
pub struct AppRole {
    pub(super) mount: String,
    role_id_file: PathBuf,
    secret_id_file: PathBuf,
}

impl AppRole {
    /// Describes a login. `mount` is the path of the auth method below `auth/`, usually `approle`.
    pub fn new(mount: &str, role_id_file: PathBuf, secret_id_file: PathBuf) -> Self {
        Self { mount: mount.trim_matches('/').to_owned(), role_id_file, secret_id_file }
    }

    fn read(&self) -> Result<[SecretBytes; 2], String> {
        Ok([read(&self.role_id_file, "role ID")?, read(&self.secret_id_file, "secret ID")?])
    }
}

pub(super) enum Source {
    File(PathBuf),
    AppRole(AppRole),
}

/// An AppRole login that the server has rejected. It is kept to delay the next attempt, which could lock the role out.
pub(super) struct Rejection {
    ids: [SecretBytes; 2],
    error: BackendError,
    /// How many failures count towards a lockout.
    count: usize,
    /// The monotonic time before which the same IDs are not sent again.
    retry_at: Duration,
}

impl Source {
    /// Checks that the files are readable, and returns the token if one of them holds it.
    pub(super) fn open(&self) -> Result<Option<SecretBytes>, String> {
        match self {
            Self::File(file) => read(file, "token").map(Some),
            Self::AppRole(role) => role.read().map(|_| None),
        }
    }

    /// Returns the file by which messages identify the credentials.
    pub(super) fn file(&self) -> &Path {
        match self {
            Self::File(file) => file,
            Self::AppRole(role) => &role.role_id_file,
        }
    }

    /// Returns a Vault token, from its file or by an AppRole login. After a rejected login, the same role ID and secret
    /// ID are sent again only after a pause, and changed ones at once.
    ///
    /// `rejection` remembers the last rejected login between calls.
    pub(super) async fn token(
        &self,
        client: &Client,
        rejection: &mut Option<Rejection>,
        now: Duration,
    ) -> Result<SecretBytes, BackendError> {
        let role = match self {
            Self::File(file) => return read(file, "token").map_err(BackendError::Denied),
            Self::AppRole(role) => role,
        };
        let ids = role.read().map_err(BackendError::Denied)?;
        if let Some(last) = rejection.as_ref().filter(|last| last.ids == ids && now < last.retry_at) {
            return Err(last.error.clone());
        }

        // Log in. A success and an outage return here, so `failure` is a rejection.
        let path = format!("auth/{}/login", role.mount);
        let [role_id, secret_id] = ids.each_ref().map(|id| String::from_utf8_lossy(id.expose()));
        let body = json!({"role_id": role_id, "secret_id": secret_id});
        let failure = match client.call(None, &path, Some(&body)).await {
            Ok(response) => {
                *rejection = None;
                let token = response["auth"]["client_token"].as_str().filter(|token| !token.is_empty());
                let missing =
                    || BackendError::Unavailable(format!("{} returned no token", client.url(&path)));
                return token.map(|token| SecretBytes::new(token.into())).ok_or_else(missing);
            }
            // An outage says nothing about the IDs, so it causes no pause.
            Err(error @ BackendError::Unavailable(_)) => return Err(error),
            Err(error) => error,
        };

        // Only wrong IDs count towards a lockout, so only they lengthen the pause.
        let mut count = rejection.as_ref().map_or(0, |last| last.count);
        let mut pause = REJECTION_PAUSES[0];
        let advice = if matches!(failure, BackendError::Invalid(_)) {
            pause = REJECTION_PAUSES[count.min(REJECTION_PAUSES.len() - 1)];
            count += 1;
            format!("check the IDs in {} and {}", role.role_id_file.display(), role.secret_id_file.display())
        } else {
            let namespace = client.namespace.as_ref().map(|name| format!(" in the namespace {name:?}"));
            format!(
                "the role is locked out, or that URL is no AppRole login{}",
                namespace.unwrap_or_default()
            )
        };
        let error = BackendError::Denied(format!("the AppRole login failed: {failure}; {advice}"));
        *rejection =
            Some(Rejection { ids, error: error.clone(), count, retry_at: now + Duration::from_secs(pause) });
        Err(error)
    }
}

/// Reads a file and trims the white space around its content. `what` names the content in errors.
fn read(file: &Path, what: &str) -> Result<SecretBytes, String> {
    let shown = file.display();
    let mut bytes = Vec::with_capacity(LARGEST_FILE + 1);
    let result =
        std::fs::File::open(file).and_then(|file| file.take(LARGEST_FILE as u64 + 1).read_to_end(&mut bytes));
    let bytes = SecretBytes::new(bytes);
    if LARGEST_FILE < result.map_err(|error| format!("cannot read {shown}: {error}"))? {
        return Err(format!("{shown} is too large for a {what}: at most {LARGEST_FILE} bytes"));
    }
    match bytes.expose().trim_ascii() {
        [] => Err(format!("{shown} contains no {what}")),
        content => Ok(SecretBytes::new(content.to_vec())),
    }
}
