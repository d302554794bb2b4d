//! The manifest with which krew installs the archives as `kubectl coffer`.

use serde_json::{Value, json};

use super::VERSION;
use super::platform::Platform;

/// `archives` have their SHA-256 hashes, and will be published below `url`. JSON is valid YAML.
pub(super) fn manifest(url: &str, archives: &[(Platform, String)]) -> Value {
    let platforms = archives.iter().map(|(platform, hash)| {
        let (stem, executable) = (platform.stem(), platform.executable());
        let files = [executable, "share/doc/coffer/LICENSE", "share/doc/coffer/THIRD-PARTY-LICENSES"];
        json!({
            "selector": {"matchLabels": {"os": platform.os, "arch": platform.architecture}},
            "uri": format!("{}/{stem}.tar.gz", url.trim_end_matches('/')),
            "sha256": hash,
            "files": files.map(|path| json!({"from": format!("{stem}/{path}"), "to": "."})),
            "bin": executable.trim_start_matches("bin/"),
        })
    });
    json!({
        "apiVersion": "krew.googlecontainertools.github.com/v1alpha2",
        "kind": "Plugin",
        "metadata": {"name": "coffer"},
        "spec": {
            "version": format!("v{VERSION}"),
            "shortDescription": "Trace, restart and rotate the users of a Secret",
            "description": "Shows who has the new value of a Secret and who has the old one, restarts the stale \
                workloads one at a time, and revokes a credential when nobody holds it.",
            "platforms": Vec::from_iter(platforms),
        },
    })
}
