//! Slash-separated paths and URLs.

use coffer_types::go::url::Url;

use super::Type::{Dict, Str};
use super::{Function, Outcome, function};
use crate::context::Context;
use crate::error::Fallible;
use crate::text::utf8;
use crate::value::{MapType, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    function("base osBase", &[Str], |_, a| {
        let name = a[0].bytes().rsplit(|byte| *byte == b'/').find(|name| !name.is_empty());
        Ok(Value::Str(name.unwrap_or(if a[0].is_true() { b"/" } else { b"." })))
    }),
    function("dir osDir", &[Str], |c, a| c.string(clean(split(a[0].bytes()).0))),
    function("clean osClean", &[Str], |c, a| c.string(clean(a[0].bytes()))),
    function("ext osExt", &[Str], |_, a| {
        let name = split(a[0].bytes()).1;
        Ok(memchr::memrchr(b'.', name).map_or(Value::EMPTY, |dot| Value::Str(&name[dot..])))
    }),
    function("isAbs osIsAbs", &[Str], |_, a| Ok(Value::Bool(a[0].bytes().starts_with(b"/")))),
    function("urlParse", &[Str], parse_url),
    function("urlJoin", &[Dict], join_url),
];

/// Splits a path after its last slash.
fn split(path: &[u8]) -> (&[u8], &[u8]) {
    path.split_at(memchr::memrchr(b'/', path).map_or(0, |slash| slash + 1))
}

/// Normalizes a path as Go's `path.Clean` does, by resolving `.`, `..` and repeated slashes.
fn clean(path: &[u8]) -> Vec<u8> {
    let root = usize::from(path.starts_with(b"/"));
    let mut out = path[..root].to_vec();
    for name in path.split(|byte| *byte == b'/') {
        match name {
            b"" | b"." => {}
            b".." if root == 1 || !matches!(split(&out).1, b"" | b"..") => {
                out.truncate(split(&out).0.len().saturating_sub(1).max(root))
            }
            _ => {
                if root < out.len() {
                    out.push(b'/');
                }
                out.extend_from_slice(name);
            }
        }
    }
    if out.is_empty() { b".".to_vec() } else { out }
}

fn parse_url<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let url = Url::parse(&utf8(arguments[0].bytes())).map_err(|_| "unable to parse url")?;
    let parts = [
        ("scheme", context.string(url.scheme.as_str())?),
        ("host", context.string(url.host.as_str())?),
        ("hostname", context.string(url.host_and_port().0)?),
        ("path", context.string(url.path())?),
        ("query", context.string(url.raw_query())?),
        ("opaque", context.string(url.opaque())?),
        ("fragment", context.string(url.fragment())?),
        ("userinfo", context.string(url.userinfo())?),
    ];
    context.map(MapType::Any, parts.map(|(key, part)| (key.as_bytes(), part)).into())
}

fn join_url<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let bytes = |key: &str| -> Fallible<Vec<u8>> {
        match arguments[0].map().get(key.as_bytes()).unwrap_or(Value::EMPTY) {
            Value::Str(part) => context.allocate(3 * part.len()).map(|()| part.to_vec()),
            other => {
                Err(format!("unable to parse {key} key, must be of type string, but {} found", other.kind())
                    .into())
            }
        }
    };
    let text = |key: &str| bytes(key).map(|part| utf8(&part).into_owned());

    let mut url = match text("userinfo")?.as_str() {
        "" => Url::default(),
        user => {
            Url::parse(&format!("proto://{user}@host")).map_err(|_| "unable to parse userinfo in dict")?
        }
    };
    url.scheme = text("scheme")?;
    url.host = text("host")?;
    context.string(
        url.with_resource(text("opaque")?, bytes("path")?, text("query")?, bytes("fragment")?).to_string(),
    )
}
