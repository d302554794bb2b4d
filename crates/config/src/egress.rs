//! `EgressSelectorConfiguration`. The API server supports only direct connections.

use std::collections::BTreeSet;

use coffer_types::Value;
use coffer_types::go::url::Url;
use coffer_types::validation::field::{FieldError, Path, Shown, go_json};

use crate::document::{Fields, Rejected, Schema, Shape, Stat};

const TLS: Fields = &[
    ("caBundle", Shape::String),
    ("clientKey", Shape::String),
    ("clientCert", Shape::String),
    ("tlsServerName", Shape::String),
];
const TCP: Fields = &[("url", Shape::String), ("tlsConfig", Shape::Struct("TLSConfig", TLS))];
const TRANSPORT: Fields = &[
    ("tcp", Shape::Struct("TCPTransport", TCP)),
    ("uds", Shape::Struct("UDSTransport", &[("udsName", Shape::String)])),
];
const CONNECTION: Fields =
    &[("proxyProtocol", Shape::String), ("transport", Shape::Struct("Transport", TRANSPORT))];
const SELECTION: Fields = &[("name", Shape::String), ("connection", Shape::Struct("Connection", CONNECTION))];

pub(crate) const SCHEMA: Schema = Schema {
    kind: "EgressSelectorConfiguration",
    api_versions: &["apiserver.k8s.io/v1beta1", "apiserver.k8s.io/v1alpha1"],
    fields: &[("egressSelections", Shape::List(&Shape::Struct("EgressSelection", SELECTION)))],
};

const NAMES: [&str; 3] = ["cluster", "controlplane", "etcd"];

/// The start of every field path in upstream's errors. It does not occur in the file.
const ROOT: &str = "service.connection";

/// Validates the content of `--egress-selector-config-file`, and returns whether any connection uses a proxy.
///
/// # Errors
/// When kube-apiserver would reject it.
pub fn uses_proxy(bytes: &[u8], stat: Stat<'_>) -> Result<bool, Rejected> {
    let tree = SCHEMA.decode(bytes)?;
    Rejected::unless_empty(validate(&tree, stat).into_iter().map(|(_, error)| error).collect())?;
    let mut selections = tree.items_at(&["egressSelections"]).iter();
    Ok(selections.any(|selection| selection.str_at(&["connection", "proxyProtocol"]) != "Direct"))
}

/// Returns each error with the path of its field in the file.
pub(crate) fn validate(tree: &Value, stat: Stat<'_>) -> Vec<(String, FieldError)> {
    let mut errors = Vec::new();
    let mut name_errors = Vec::new();
    let mut seen = BTreeSet::new();

    for (index, selection) in tree.items_at(&["egressSelections"]).iter().enumerate() {
        let at = format!("egressSelections[{index}]");
        for error in connection(selection.get("connection").unwrap_or(&Value::Null), stat) {
            errors.push((format!("{at}.connection.{}", source_path(&error.field[ROOT.len() + 1..])), error));
        }

        let name = match selection.str_at(&["name"]) {
            "master" => "controlplane".to_owned(),
            name => name.to_lowercase(),
        };
        if !seen.insert(name.clone()) {
            name_errors
                .push((format!("{at}.name"), FieldError::duplicate(&Path::new(ROOT).index(index), &name)));
        } else if !NAMES.contains(&name.as_str()) {
            name_errors
                .push((format!("{at}.name"), FieldError::not_supported(&Path::new(ROOT), &name, &NAMES)));
        }
    }

    // Upstream validates all connections before any name.
    errors.append(&mut name_errors);
    errors
}

/// Converts a field's path in upstream's errors, below [`ROOT`], to its path in the file, below `connection`.
fn source_path(field: &str) -> String {
    match field {
        "protocol" => "proxyProtocol".to_owned(),
        "transport" => field.to_owned(),
        "tcp" | "uds" => format!("transport.{field}"),
        "udsName" => format!("transport.uds.{field}"),
        _ => format!("transport.tcp.{field}"),
    }
}

fn path(field: &str) -> Path {
    Path::of(&[ROOT, field])
}

fn connection(connection: &Value, stat: Stat<'_>) -> Vec<FieldError> {
    let transport = connection.present("transport").map(|both| (both.present("tcp"), both.present("uds")));
    vec![match (connection.str_at(&["proxyProtocol"]), transport) {
        ("Direct", None) => return Vec::new(),
        ("Direct", Some(_)) => {
            FieldError::invalid(&path("transport"), "direct", "config must be absent for direct connect")
        }
        (protocol @ ("HTTPConnect" | "GRPC"), None) => {
            FieldError::required(&path("transport"), format!("transport must be set for {protocol}"))
        }
        ("HTTPConnect", Some((None, None))) => {
            FieldError::required(&path("tcp"), "One of TCP or UDS must be set")
        }
        ("HTTPConnect", Some((Some(transport), None))) => return tcp(transport, stat),
        ("HTTPConnect", Some((Some(transport), Some(_)))) => {
            FieldError::invalid(&path("tcp"), show_tcp(transport), "TCP and UDS cannot both be set")
        }
        ("GRPC", Some((_, None))) => FieldError::required(&path("uds"), "UDS must be set with GRPC"),
        ("HTTPConnect" | "GRPC", Some((_, Some(uds)))) => match uds.str_at(&["udsName"]) {
            "" => FieldError::invalid(&path("udsName"), "nil", "must be present for UDS connections"),
            _ => return Vec::new(),
        },
        (other, _) => FieldError::not_supported(&path("protocol"), other, &["Direct", "HTTPConnect", "GRPC"]),
    }]
}

fn tcp(transport: &Value, stat: Stat<'_>) -> Vec<FieldError> {
    let url = transport.str_at(&["url"]);
    let scheme = Url::parse(url).map(|url| url.scheme).unwrap_or_default();
    vec![match (scheme.as_str(), transport.present("tlsConfig")) {
        ("http", None) => return Vec::new(),
        ("http", Some(_)) => {
            FieldError::invalid(&path("tlsConfig"), "nil", "config must not be present when using HTTP")
        }
        ("https", None) => {
            FieldError::required(&path("tlsConfig"), "TLSConfig must be present when using HTTPS")
        }
        ("https", Some(config)) => return tls(config, stat),
        _ => {
            FieldError::invalid(&path("url"), url, "supported connection protocols are http:// and https://")
        }
    }]
}

fn tls(config: &Value, stat: Stat<'_>) -> Vec<FieldError> {
    let files = [
        ("caBundle", None, "TLS config ca bundle does not exist"),
        ("clientCert", Some("Using TLS requires clientCert"), "TLS client cert does not exist"),
        // The doubled word is upstream's.
        ("clientKey", Some("Using TLS requires requires clientKey"), "TLS client key does not exist"),
    ];
    let errors = files.into_iter().filter_map(|(name, if_unset, if_missing)| {
        let at = path("tlsConfig").child(name);
        match config.str_at(&[name]) {
            "" => Some(FieldError::invalid(&at, "nil", if_unset?)),
            file => stat(file).is_err().then(|| FieldError::invalid(&at, without_key(file), if_missing)),
        }
    });
    errors.collect()
}

/// Hides a PEM key, plain or in base64, that was pasted in place of its path.
fn without_key(value: &str) -> &str {
    if value.contains("-----BEGIN") || value.starts_with("LS0tLS1") { "REDACTED" } else { value }
}

/// Formats the transport as upstream's internal Go struct.
fn show_tcp(transport: &Value) -> Shown {
    let json = |parent: &Value, name: &str| go_json(&without_key(parent.str_at(&[name])).into());
    let tls = transport.present("tlsConfig").map_or("null".to_owned(), |config| {
        let fields = ["CABundle", "ClientKey", "ClientCert", "TLSServerName"].iter().zip(TLS);
        let fields = Vec::from_iter(fields.map(|(go, (name, _))| format!("\"{go}\":{}", json(config, name))));
        format!("{{{}}}", fields.join(","))
    });
    Shown::verbatim(format!(r#"{{"URL":{},"TLSConfig":{tls}}}"#, json(transport, "url")))
}
