//! The embedded pages. They contain no data, so they need no token.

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
