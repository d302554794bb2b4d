//! The account with which Coffer manages the logins of one server, and the files that create and rotate it. Pure.

use std::collections::BTreeSet;

use coffer_model::annotations::rotation::{ACKNOWLEDGED_HOLDERS, RETIRE, WHEN_UNUSED};
use coffer_types::terminal::quote;
use serde_json::{Value as Json, json};

use crate::engine::Engine;
use crate::generator::manifest;
use crate::names::{DATABASE_LOGIN, ESO_VERSION, bounded};
use crate::proposal::generator_entry;
use crate::statements::{Grant, script_statements};

/// The name of the account whose Secret is in the operator's namespace. No namespace's own account can have it.
pub(super) const SHARED_ACCOUNT: &str = "coffer-operator";
/// The most characters in the name of a MySQL account.
const MAX_ACCOUNT: usize = 32;
/// The most characters in the name that stands for a server.
const MAX_SERVER_NAME: usize = 100;
/// The time between two changes of an administrator's own password.
const INTERVAL: &str = "720h";

/// An account on one server, with the Secret that has its login.
#[derive(Clone)]
pub(super) struct Administrator {
    pub(super) engine: Engine,
    pub(super) account: String,
    pub(super) namespace: String,
    pub(super) secret: String,
    /// Whether its Secret is in the operator's namespace, for ClusterGenerators.
    pub(super) is_shared: bool,
    /// Whether the caller has chosen its Secret, which therefore gets no manifest.
    pub(super) is_given: bool,
    /// The spec of one DatabaseLogin that it serves.
    pub(super) spec: Json,
    pub(super) grants: BTreeSet<Grant>,
}

impl Administrator {
    /// The name of the account that manages only the logins of `namespace`.
    pub(super) fn account_of(namespace: &str) -> String {
        bounded(&format!("coffer_{}", namespace.replace('-', "_")), MAX_ACCOUNT)
    }

    /// A name for objects and files that differs for each server.
    pub(super) fn server_name(engine: Engine, host: &str, port: u16) -> String {
        let host = host.to_ascii_lowercase();
        let is_label = |it: &str| {
            !it.is_empty()
                && it.trim_matches('-') == it
                && it.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
        };
        let host = if host.split('.').all(is_label) {
            host
        } else {
            coffer_model::hash::text_hash(&host)[..12].to_owned()
        };
        bounded(&format!("{}-{host}-{port}", json!(engine).as_str().unwrap_or_default()), MAX_SERVER_NAME)
    }

    /// The name of its files, without their extension.
    pub(super) fn file_stem(&self) -> String {
        let port = self.spec["port"].as_u64().and_then(|it| it.try_into().ok()).unwrap_or_default();
        let server = Self::server_name(self.engine, self.spec["host"].as_str().unwrap_or_default(), port);
        if self.is_shared { server } else { format!("{server}.{}", self.namespace) }
    }

    /// The command that runs its files in `directory`, with the server's usual superuser.
    pub(super) fn command(&self, directory: &str) -> String {
        let script = format!("{directory}/servers/{}.sh", self.file_stem());
        let host = quote(self.spec["host"].as_str().unwrap_or_default());
        let port = &self.spec["port"];
        match self.engine {
            Engine::Mysql => {
                format!("sh {} mysql --host={host} --port={port} --user=root -p", quote(&script))
            }
            _ => format!("sh {} psql --host={host} --port={port} --username=postgres", quote(&script)),
        }
    }

    pub(super) fn sql(&self) -> String {
        script_statements(self.engine, &self.account, &self.grants).join("\n") + "\n"
    }

    /// The script that gives the SQL its password. That is only in the Secret, so the two cannot differ.
    pub(super) fn script(&self) -> String {
        let assignment =
            if self.engine == Engine::Mysql { "SET @password = '%s';" } else { r"\\set password '%s'" };
        let annotation = self.annotation().map(|it| format!("kubectl -n \"$namespace\" {it}\n"));
        include_str!("administrator.sh")
            .replace("@ANNOTATION@", &annotation.unwrap_or_default())
            .replace("@ASSIGNMENT@", assignment)
            .replace("@NAMESPACE@", &quote(&self.namespace))
            .replace("@SECRET@", &quote(&self.secret))
            .replace("@ACCOUNT@", &quote(&self.account))
    }

    /// The arguments of kubectl that let its password change although ClusterGenerators name its Secret. They read
    /// that at each request.
    pub(super) fn annotation(&self) -> Option<String> {
        let holders = format!("{ACKNOWLEDGED_HOLDERS}=ClusterGenerator/*");
        self.is_shared
            .then(|| format!("annotate --overwrite secret {} {}", quote(&self.secret), quote(&holders)))
    }

    /// The manifests with which it changes its own password.
    pub(super) fn manifests(&self) -> Vec<Json> {
        if self.is_given {
            return Vec::new();
        }
        let mut spec = json!({"user": self.account, "adminSecretRef": {"name": self.secret}});
        for field in ["engine", "host", "port", "database", "tls"] {
            spec[field] = self.spec[field].clone();
        }
        let mut generator = manifest(coffer_model::eso::generator::OWN_GROUP, DATABASE_LOGIN, &spec);
        generator["metadata"] = json!({"name": self.secret, "namespace": self.namespace});

        let template = json!({"data": {"password": "{{ .password }}"}});
        let external_secret = json!({
            "apiVersion": ESO_VERSION,
            "kind": "ExternalSecret",
            "metadata": {"name": self.secret, "namespace": self.namespace, "annotations": {RETIRE: WHEN_UNUSED}},
            "spec": {
                "refreshInterval": INTERVAL,
                "dataFrom": [generator_entry(&generator, &json!(self.secret))],
                "target": {"name": self.secret, "creationPolicy": "Merge", "template": template},
            },
        });
        vec![generator, external_secret]
    }
}
