//! Reads a container's variables and files through exec, and compares them in memory.
//!
//! Only `cat` is run, without a shell. No value is sent to the container, and none of its output is reported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_runtime::api::ApiError;
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use kube::api::AttachParams;
use kube::{Api, Client, Error};
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::Finding;
use super::pod::{Pod, Run};
use super::uses::{OtherKeys, Use, UseKind};
use crate::cluster::list;
use crate::copies::values::Needles;
use crate::secret::Secret;
use crate::{Evidence, State, text};

/// The time for one exec.
const TIMEOUT: Duration = Duration::from_secs(30);
/// More than a Secret (1 MiB) or an environment (normally 2 MiB) can hold.
const MAX_OUTPUT: usize = 4 << 20;
/// The runtime gives an exec the variables that the container was created with. Those of process 1 are less
/// reliable: programs overwrite them, and with a shared PID namespace they are another container's.
const ENVIRONMENT: &str = "/proc/self/environ";
/// An entrypoint often reads a file, and passes its value to the program in these.
const ENTRYPOINT: [&str; 2] = ["/proc/1/environ", "/proc/1/cmdline"];

/// The result of a search for an old value. Of two results, the later one counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sighting {
    Absent,
    /// The container has no `cat`, or the use leaves nothing to read.
    Unreadable,
    /// An exec failed, and the next one may find the value.
    Failed,
    Found,
}

pub(crate) struct Container<'a> {
    pub(crate) client: &'a Client,
    pub(crate) clock: &'a dyn Clock,
    pub(crate) pod: &'a Pod,
    pub(crate) usage: &'a Use,
}

impl Container<'_> {
    /// Compares what the container has for `keys` with `secret`. The error says why it could not be read.
    pub(super) async fn compare(&self, secret: &Secret, keys: &[&str]) -> Result<Finding, String> {
        let mut usage = self.usage.clone();
        let mut environment = SecretBytes::default();
        if usage.kind == UseKind::Environment || usage.is_expression {
            environment = self.read(ENVIRONMENT).await?.ok_or("the container has no /proc")?;
        }
        let variables = variables(environment.expose());
        if std::mem::take(&mut usage.is_expression) {
            for (name, value) in &variables {
                usage.sub_path =
                    usage.sub_path.replace(&format!("$({name})"), &String::from_utf8_lossy(value));
            }
        }
        let bindings = usage.bindings(keys, &self.other_keys().await?);
        if bindings.is_empty() && self.usage.is_expression {
            return Err("subPathExpr selects none of the keys".to_owned());
        }
        let mut differing = BTreeSet::new();
        for (target, key) in bindings {
            let held = match usage.kind {
                UseKind::Environment => variables.get(target.as_str()).map(|value| value.to_vec().into()),
                _ => self.read(&target).await?,
            };
            if held.as_ref() != secret.data.get(&key) {
                differing.insert(key);
            }
        }
        if differing.is_empty() {
            return Ok(Finding::certain(State::Current, Evidence::Exec, "verified in the container"));
        }
        let message = format!("the container differs in {}", text::keys(&Vec::from_iter(differing)));
        Ok(Finding::certain(State::Stale, Evidence::Exec, message))
    }

    /// Searches the variables, the arguments of process 1 and the file of a subPath.
    pub(crate) async fn search(&self, needles: &Needles) -> Sighting {
        let Some(Run::Running(_)) = self.pod.run(&self.usage.container) else { return Sighting::Unreadable };
        let search = async |path: &str| match self.read(path).await {
            Ok(Some(content)) => {
                let values = variables(content.expose()).into_values().filter(|_| path.starts_with("/proc/"));
                let is_found = values.chain([content.expose()]).any(|it| needles.finds_old(it));
                if is_found { Sighting::Found } else { Sighting::Absent }
            }
            Err(why) if why != NO_CAT => Sighting::Failed,
            Ok(None) | Err(_) => Sighting::Unreadable,
        };
        let mut sighting = match self.usage.kind {
            UseKind::Environment => search(ENVIRONMENT).await,
            UseKind::SubPath => search(&format!("/{}", self.usage.mount_path.trim_start_matches('/'))).await,
            _ => Sighting::Unreadable,
        };
        for path in ENTRYPOINT {
            // Process 1 can belong to another user.
            sighting = match search(path).await {
                Sighting::Unreadable => sighting,
                other => sighting.max(other),
            };
        }
        sighting
    }

    async fn other_keys(&self) -> Result<OtherKeys, String> {
        #[derive(Deserialize)]
        struct Keys {
            #[serde(default)]
            data: BTreeMap<String, IgnoredAny>,
        }
        let mut others = OtherKeys::new();
        for (resource, name) in self.usage.overriders() {
            let path = resource.path(&self.pod.namespace, &name, "");
            match list::get::<Keys>(self.client, &path).await.map_err(ApiError::from) {
                Ok(keys) => others.extend([((resource.plural, name), keys.data.into_keys().collect())]),
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(format!("{} {name} may override its keys: {error}", resource.kind)),
            }
        }
        Ok(others)
    }

    /// The content of the file at an absolute path, or `None` if there is no such file.
    async fn read(&self, path: &str) -> Result<Option<SecretBytes>, String> {
        tokio::select! {
            content = self.cat(path) => content,
            () = self.clock.sleep(TIMEOUT) => Err(format!("exec took more than {} s", TIMEOUT.as_secs())),
        }
    }

    async fn cat(&self, path: &str) -> Result<Option<SecretBytes>, String> {
        let pods =
            Api::<k8s_openapi::api::core::v1::Pod>::namespaced(self.client.clone(), &self.pod.namespace);
        let parameters = AttachParams::default().container(&self.usage.container);
        let command = vec!["cat".to_owned(), path.to_owned()];
        let mut process =
            pods.exec(&self.pod.name, command, &parameters).await.map_err(|error| match error {
                Error::UpgradeConnection(_) => "the server did not accept a WebSocket".to_owned(),
                other => ApiError::from(other).message,
            })?;
        let status = process.take_status().ok_or(INTERRUPTED)?;
        let (output, errors) =
            futures::future::try_join(drain(process.stdout()), drain(process.stderr())).await?;
        let errors = errors.expose().trim_ascii_end();
        let absent = errors.ends_with(b"No such file or directory") || errors.ends_with(b"Is a directory");
        let status = status.await.ok_or(INTERRUPTED)?;
        // Runtimes report a missing program in the status, with the exit codes of a shell, or on standard error.
        let lacks_cat = ["not found", "no such file", "code 126", "code 127", "code: 126", "code: 127"]
            .iter()
            .any(|it| status.message.as_deref().is_some_and(|message| message.contains(it)))
            || memchr::memmem::find(errors, b"executable file").is_some();
        match status.status.as_deref() {
            Some("Success") => Ok(Some(output)),
            _ if errors.starts_with(b"cat: ") && absent => Ok(None),
            _ if errors.starts_with(b"cat: ") || lacks_cat => Err(NO_CAT.to_owned()),
            _ => Err("cat failed".to_owned()),
        }
    }
}

const NO_CAT: &str = "the image has no cat, or cat may not read the file";
const INTERRUPTED: &str = "exec was interrupted";

async fn drain(stream: Option<impl AsyncRead + Unpin>) -> Result<SecretBytes, String> {
    let mut bytes = Vec::new();
    let read = stream.ok_or(INTERRUPTED)?.take(MAX_OUTPUT as u64 + 1).read_to_end(&mut bytes).await;
    let bytes = SecretBytes::new(bytes);
    match read {
        Ok(..=MAX_OUTPUT) => Ok(bytes),
        Ok(_) => Err(format!("the output exceeds {} MiB", MAX_OUTPUT >> 20)),
        Err(_) => Err(INTERRUPTED.to_owned()),
    }
}

fn variables(environment: &[u8]) -> BTreeMap<&str, &[u8]> {
    let entries = environment.split(|byte| *byte == 0).filter_map(|entry| {
        let at = entry.iter().position(|byte| *byte == b'=')?;
        Some((str::from_utf8(&entry[..at]).ok()?, &entry[at + 1..]))
    });
    entries.collect()
}
