//! Recognizes a workload that runs the server itself. Pure.

use coffer_resolver::login_keys::{Consumer, Container};

use crate::engine::Engine;

const SQL_IMAGES: [&str; 5] = ["postgres", "postgis", "mysql", "mariadb", "percona"];
const REDIS_IMAGES: [&str; 4] = ["redis", "valkey", "keydb", "dragonfly"];
/// Words in the image of a pooler, proxy or client, which can also have the server's name, as `percona-pgbouncer` does.
const CLIENT_IMAGES: [&str; 9] =
    ["bouncer", "pool", "pgcat", "odyssey", "proxy", "router", "maxscale", "exporter", "client"];
/// The images that have nothing but a server and its tools.
const PLAIN_IMAGES: [&str; 6] = ["postgres", "postgresql", "mysql", "mariadb", "redis", "valkey"];
/// The port of Redis Sentinel, which runs from the server's image.
const SENTINEL_PORT: u16 = 26379;

/// The number and the name of the port on which `container` runs a server of `engine`. Both its image and a port must
/// say so, because clients use such images too, and poolers listen on the usual port. Only a plain image may use
/// another one.
pub(super) fn server_port<'a>(container: &Container<'a>, engine: Engine) -> Option<(u16, Option<&'a str>)> {
    let image = container.image().rsplit('/').next().unwrap_or_default();
    let names: &[&str] = if engine == Engine::Redis { &REDIS_IMAGES } else { &SQL_IMAGES };
    if !names.iter().any(|it| image.contains(it)) || CLIENT_IMAGES.iter().any(|it| image.contains(it)) {
        return None;
    }

    let name = image.split([':', '@']).next().unwrap_or_default();
    let is_plain =
        PLAIN_IMAGES.contains(&name) && name.starts_with("postgres") == (engine == Engine::Postgresql);
    let usual = container.ports().find(|(number, _)| *number == engine.default_port());
    usual.or_else(|| container.ports().find(|(number, _)| is_plain && *number != SENTINEL_PORT))
}

/// Whether `container` runs Redis Sentinel.
pub(super) fn is_sentinel(container: &Container<'_>) -> bool {
    container.ports().any(|(number, _)| number == SENTINEL_PORT)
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
