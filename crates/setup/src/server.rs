//! Recognizes a workload that runs the server itself. Pure.

use coffer_resolver::login_keys::{Consumer, Container};

use crate::engine::Engine;

const SQL_IMAGES: [&str; 5] = ["postgres", "postgis", "mysql", "mariadb", "percona"];
const REDIS_IMAGES: [&str; 4] = ["redis", "valkey", "keydb", "dragonfly"];
/// Words in the image of a pooler, proxy or client, which can also have the server's name, as `percona-pgbouncer` does.
const CLIENT_IMAGES: [&str; 9] =
    ["bouncer", "pool", "pgcat", "odyssey", "proxy", "router", "maxscale", "exporter", "client"];

/// Whether `container` runs a server of `engine`. Both its image and its port must say so, because clients use such
/// images too, and poolers listen on that port.
pub(super) fn is_server(container: &Container<'_>, engine: Engine) -> bool {
    let image = container.image().rsplit('/').next().unwrap_or_default();
    let names: &[&str] = if engine == Engine::Redis { &REDIS_IMAGES } else { &SQL_IMAGES };
    container.has_port(engine.default_port())
        && names.iter().any(|it| image.contains(it))
        && !CLIENT_IMAGES.iter().any(|it| image.contains(it))
}

/// Says what a rotation does to a `server` that takes its password from the Secret when it starts.
pub fn restart_warning(server: &Consumer) -> String {
    let loss = match server.has_lasting_volume() {
        true => "what it has not written to its volume",
        false => "all its data, because it has no persistent volume",
    };
    format!(
        "{server} runs the server, so each rotation restarts it before its clients. It then loses {loss}."
    )
}
