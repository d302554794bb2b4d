//! The embedded pages. They contain no data, so they need no token.
//!
//! - The header names the kubeconfig's context and the report's age, and the chosen namespace stays when the page
//!   changes. A warning appears while no operator runs, or if the user may not find that out.
//! - Each node of the diagram says whether it has the current value. One that does not work has a second badge for its
//!   health, so a pod can be *failing* and *current*. A pod that is known to be stale has no badge for its health, but
//!   the overview counts it if it fails.
//! - Red is reserved for what is broken, so that a workload that has failed stands out from those that only have the
//!   old value.
//! - Each generation of a credential is a bar from its delivery to its retirement, and a ring marks the next rotation.
//!   Each credential has its own scale, and short generations are widened. The bars cover the last 8 generations and
//!   every valid one, and *History* has the times of the last 20.

use coffer_runtime::serve::{Reply, reply};
use http::StatusCode;

macro_rules! embed {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../assets/", $name)))),*]
    };
}

const FILES: &[(&str, &str)] = embed![
    "api.js",
    "app.js",
    "base.css",
    "credentials.js",
    "diagram.css",
    "diagram.js",
    "dom.js",
    "evidence.js",
    "generations.js",
    "icon.svg",
    "index.html",
    "keyboard.js",
    "keys.js",
    "overview.js",
    "pages.css",
    "parts.js",
    "rotation.js",
    "rotations.css",
    "rotations.js",
    "route.js",
    "secret.js",
    "stores.js",
    "theme.js",
    "timeline.js",
];

/// The response with the embedded file at a request's `path`, if there is one.
pub(crate) fn find(path: &str) -> Option<Reply> {
    let wanted = if path == "/" { "index.html" } else { path.strip_prefix("/assets/")? };
    let (name, content) = FILES.iter().find(|(name, _)| *name == wanted)?;
    let content_type = match name.rsplit('.').next()? {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Some(reply(StatusCode::OK, content_type, *content))
}
