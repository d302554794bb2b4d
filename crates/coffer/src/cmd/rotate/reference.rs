//! Finds the ExternalSecret that the argument of `rotate` or `refresh` means.

use coffer_inventory::input::InputKind;
use coffer_inventory::target::Target;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_runtime::api::ObjectKey;
use coffer_runtime::pages::Pages;

use crate::client::Server;
use crate::cmd::trace;
use crate::exit::Failure;
use crate::notices;
use crate::print::say;

/// How a command line names an ExternalSecret.
#[derive(Debug)]
pub(super) enum Reference {
    /// The name of the ExternalSecret itself, given as `es/NAME`.
    ExternalSecret(String),
    /// `secret/NAME`, for the ExternalSecret that writes this Secret.
    Secret(String),
    /// A name without a kind, which may mean either.
    Bare(String),
}

impl Reference {
    /// Builds the reference from `arguments` and their parsed `targets`. Returns `None` unless they name exactly one
    /// ExternalSecret or one Secret.
    pub(super) fn of(targets: &[Target], arguments: &[String]) -> Option<Self> {
        let [target] = targets else { return None };
        if let Some(name) = target.external_secret() {
            return Some(Self::ExternalSecret(name.to_owned()));
        }

        let name = target.input().filter(|input| input.kind == InputKind::Secret)?.name;
        let is_bare = matches!(arguments, [argument] if *argument == name);
        Some(if is_bare { Self::Bare(name) } else { Self::Secret(name) })
    }

    /// Finds the ExternalSecret that the reference means in the client's namespace, and fails if there are none
    /// or several.
    pub(super) async fn resolve(&self, server: &Server) -> Result<ObjectKey, Failure> {
        let namespace = server.client.default_namespace();
        let name = match self {
            Self::ExternalSecret(name) => return Ok(ObjectKey::new(namespace, name)),
            Self::Secret(name) | Self::Bare(name) => name,
        };

        // Collect the ExternalSecrets that write a Secret of this name or, for a bare name, that have it.
        let mut candidates = Vec::new();
        let mut pages = Pages::new(&server.client, EXTERNAL_SECRETS.path(namespace, "", "") + "?limit=500");
        loop {
            match pages.next().await {
                Ok(Some(object)) => {
                    let candidate = ExternalSecret::new(object, None, None).filter(|it| self.fits(it));
                    candidates.extend(candidate.map(|it| it.key));
                }
                Ok(None) => break,
                Err(kube::Error::Api(status)) if status.code == 404 => break,
                Err(error) => return Err(trace::failed(server, &error)),
            }
        }

        match candidates.as_slice() {
            [key] => {
                if key.name != *name {
                    say(&format!("coffer: Secret {name} is written by ExternalSecret {}", key.name));
                }
                Ok(key.clone())
            }
            [] => {
                let absent = Failure::problem(format!("no ExternalSecret writes Secret {namespace}/{name}"))
                    .next("check the name, or use -n to select another namespace");
                Err(notices::blame_missing_crds(server, absent).await)
            }
            several => {
                let names = Vec::from_iter(several.iter().map(|key| format!("es/{}", key.name)));
                Err(Failure::usage(format!("{name} fits more than one ExternalSecret"))
                    .next(format!("name one of: {}", names.join(", "))))
            }
        }
    }

    fn fits(&self, object: &ExternalSecret) -> bool {
        let is_named = |name: &str| object.key.name == name;
        let writes = |name: &str| {
            object.targets_secret(&ObjectKey::new(&object.key.namespace, name))
                && object.creation() != Some(CreationPolicy::None)
        };
        match self {
            Self::ExternalSecret(name) => is_named(name),
            Self::Secret(name) => writes(name),
            Self::Bare(name) => is_named(name) || writes(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_bare_name_fits_the_external_secret_and_the_writer_of_the_secret() {
        let objects = [
            ("app", json!({"name": "other"})),
            ("writer", json!({"name": "app"})),
            ("reader", json!({"name": "app", "creationPolicy": "None"})),
        ];
        let objects = objects.map(|(name, target)| {
            let metadata = json!({"namespace": "shop", "name": name});
            ExternalSecret::parse(&json!({"metadata": metadata, "spec": {"target": target}})).unwrap()
        });

        for (line, expected) in [
            ("es/app", "app"),
            ("secret/app", "writer"),
            ("secret app", "writer"),
            ("app", "app writer"),
            ("other", "app"),
            ("secret/writer", ""),
            ("configmap/app", ""),
        ] {
            let arguments = Vec::from_iter(line.split(' ').map(str::to_owned));
            let reference = Reference::of(&coffer_inventory::target::parse(&arguments).unwrap(), &arguments);
            let fitting =
                objects.iter().filter(|object| reference.as_ref().is_some_and(|it| it.fits(object)));
            assert_eq!(Vec::from_iter(fitting.map(|it| it.key.name.as_str())).join(" "), expected, "{line}");
        }
    }
}
