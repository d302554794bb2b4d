//! Certificates and keys for the servers and clients of a conformance run.
//!
//! The program `openssl` creates them. A library would make every task wait for a second build of AWS-LC.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::control_plane::program;
use crate::peers::install;

/// A key and a certificate, without the extensions of the system's configuration.
const NEW_CERTIFICATE: &str =
    "req -x509 -config /dev/null -days 365 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256";

/// A certificate authority in a directory.
pub(crate) struct Pki {
    directory: PathBuf,
}

impl Pki {
    /// Makes one, with a key for service accounts.
    pub(crate) fn create(directory: &Path) -> anyhow::Result<Self> {
        install(&["openssl"])?;
        std::fs::create_dir_all(directory)?;
        let pki = Self { directory: directory.to_owned() };
        pki.openssl(&format!(
            "{NEW_CERTIFICATE} -keyout ca.key -out ca.crt -subj /CN=conformance-ca \
             -addext basicConstraints=critical,CA:TRUE -addext keyUsage=critical,keyCertSign,digitalSignature"
        ))?;
        pki.openssl("genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out sa.key")?;
        pki.openssl("pkey -in sa.key -pubout -out sa.pub")?;
        Ok(pki)
    }

    fn openssl(&self, arguments: &str) -> anyhow::Result<()> {
        let output = Command::new(program("openssl")?)
            .args(arguments.split(' '))
            .current_dir(&self.directory)
            .output()?;
        anyhow::ensure!(
            output.status.success(),
            "openssl {arguments}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }

    /// A file of the directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// `--FLAG=FILE` for a file of the directory.
    pub(crate) fn flag(&self, flag: &str, name: &str) -> String {
        format!("--{flag}={}", self.path(name).display())
    }

    /// Makes `FILE.crt` and `FILE.key` for a user of a group, and for a server with names.
    pub(crate) fn certificate(
        &self,
        file: &str,
        user: &str,
        group: &str,
        names: &[&str],
    ) -> anyhow::Result<()> {
        let organization = if group.is_empty() { String::new() } else { format!("/O={group}") };
        let mut arguments = format!(
            "{NEW_CERTIFICATE} -CA ca.crt -CAkey ca.key -keyout {file}.key -out {file}.crt \
             -subj /CN={user}{organization} -addext extendedKeyUsage=serverAuth,clientAuth"
        );
        if !names.is_empty() {
            let kind = |name: &str| if name.parse::<IpAddr>().is_ok() { "IP" } else { "DNS" };
            let names = Vec::from_iter(names.iter().map(|name| format!("{}:{name}", kind(name))));
            arguments += &format!(" -addext subjectAltName={}", names.join(","));
        }
        self.openssl(&arguments)
    }

    /// Rewrites `FILE.key` as an `EC PRIVATE KEY`, the form in which kubeadm writes such a key.
    pub(crate) fn convert_to_sec1(&self, file: &str) -> anyhow::Result<()> {
        self.openssl(&format!("ec -in {file}.key -out {file}.key"))
    }

    /// Writes a kubeconfig that uses `FILE.crt`.
    pub(crate) fn kubeconfig(&self, file: &str, server: &str) -> anyhow::Result<PathBuf> {
        let text = format!(
            "apiVersion: v1\nkind: Config\n\
             clusters: [{{name: k, cluster: {{server: \"{server}\", certificate-authority: {ca}}}}}]\n\
             users: [{{name: u, user: {{client-certificate: {certificate}, client-key: {key}}}}}]\n\
             contexts: [{{name: c, context: {{cluster: k, user: u}}}}]\ncurrent-context: c\n",
            ca = self.path("ca.crt").display(),
            certificate = self.path(&format!("{file}.crt")).display(),
            key = self.path(&format!("{file}.key")).display(),
        );
        let path = self.path(&format!("{file}.kubeconfig"));
        std::fs::write(&path, text).with_context(|| path.display().to_string())?;
        Ok(path)
    }
}

#[cfg(test)]
mod peers {
    use super::*;
    use crate::control_plane::{ControlPlane, Options};
    use crate::peers::stdout;

    #[test]
    fn kube_apiserver_and_kubectl_accept_the_certificates() {
        let directory = tempfile::tempdir().unwrap();
        let plane =
            ControlPlane::start(directory.path(), &Options { upstream: true, ..Options::default() }).unwrap();
        let mut kubectl = Command::new(program("kubectl").unwrap());
        kubectl.args(["auth", "whoami"]).env("KUBECONFIG", &plane.kubeconfig).env("HOME", directory.path());
        let user = stdout(&mut kubectl).unwrap();
        assert!(user.contains("admin") && user.contains("system:masters"), "{user}");
    }
}
