//! Publishes the client CAs and proxy headers, which kube-controller-manager, kube-scheduler and
//! extension servers read to authenticate their own clients.

use coffer_types::meta::Meta as _;
use coffer_types::time::Timestamp;
use coffer_types::{Status, Value};
use pem::{EncodeConfig, LineEnding, Pem};

use super::{FrontProxy, X509};
use crate::ports::{GroupResource, Objects};

const NAME: &str = "extension-apiserver-authentication";
/// An expired client CA stays in the ConfigMap `extension-apiserver-authentication` this long, because clocks differ.
const GRACE_SECONDS: i64 = 5 * 60;

/// Publishes this server's client CAs and proxy headers in the ConfigMap `extension-apiserver-authentication`, with
/// which other components authenticate their own clients. The entries of the cluster's other servers are kept.
pub async fn publish(
    objects: &dyn Objects,
    clients: Option<&X509>,
    proxy: Option<&FrontProxy>,
    now: Timestamp,
) -> Result<(), Status> {
    let stored = objects.get(&GroupResource::new("", "configmaps"), "kube-system", NAME, true).await?;
    let old = stored.as_ref().and_then(|map| map.present("data")).cloned().unwrap_or_else(Value::object);
    let mut data = old.clone();

    if let Some(clients) = clients {
        merge_certificates(&mut data, "client-ca-file", clients, now);
    }
    if let Some(proxy) = proxy {
        merge_certificates(&mut data, "requestheader-client-ca-file", &proxy.authority, now);
        merge_list(&mut data, "requestheader-allowed-names", &proxy.allowed_names)?;
        merge_list(&mut data, "requestheader-username-headers", &proxy.username_headers)?;
        merge_list(&mut data, "requestheader-group-headers", &proxy.group_headers)?;
        merge_list(&mut data, "requestheader-extra-headers-prefix", &proxy.extra_prefixes)?;
        if !proxy.uid_headers.is_empty() {
            merge_list(&mut data, "requestheader-uid-headers", &proxy.uid_headers)?;
        }
    }

    if data == old { Ok(()) } else { write_config_map(objects, NAME, stored, data).await }
}

/// Sets the data of a ConfigMap in `kube-system`. Fails if it has changed since `stored` was read.
pub(crate) async fn write_config_map(
    objects: &dyn Objects,
    name: &str,
    stored: Option<Value>,
    data: Value,
) -> Result<(), Status> {
    let resource = GroupResource::new("", "configmaps");
    if let Some(mut map) = stored {
        map.set(&["data"], data);
        return objects.update(&resource, "", map).await.map(drop);
    }
    let metadata = Value::from([("namespace", "kube-system"), ("name", name)]);
    let mut map = Value::from([("metadata", metadata), ("data", data)]);
    map.set_type("v1", "ConfigMap");
    objects.create(&resource, map).await.map(drop)
}

/// Adds the CAs of `own` to the bundle at `key`, and drops expired ones. Only certificates are copied,
/// because a CA file may also contain the private key.
fn merge_certificates(data: &mut Value, key: &str, own: &X509, now: Timestamp) {
    let all = union(X509::certificates(data.str_at(&[key]).as_bytes()), &X509::certificates(&own.ca_pem()));
    let is_unexpired = |der: &Vec<u8>| {
        x509_parser::parse_x509_certificate(der)
            .is_ok_and(|(_, ca)| now.as_second() - GRACE_SECONDS < ca.validity().not_after.timestamp())
    };
    data.set(&[key], encode(all.into_iter().filter(is_unexpired)));
}

/// Removes private keys from a PEM file. A file of certificates is returned unchanged, because
/// kube-controller-manager publishes the same file and would overwrite any other spelling.
pub fn certificates_only(pem: &str) -> String {
    if pem.split("-----BEGIN ").skip(1).all(|block| block.starts_with("CERTIFICATE-----")) {
        return pem.to_owned();
    }
    encode(X509::certificates(pem.as_bytes()))
}

fn encode(certificates: impl IntoIterator<Item = Vec<u8>>) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    certificates.into_iter().map(|der| pem::encode_config(&Pem::new("CERTIFICATE", der), config)).collect()
}

/// Adds the missing items of `own` to the JSON list at `key`.
fn merge_list(data: &mut Value, key: &str, own: &[String]) -> Result<(), Status> {
    let stored: Vec<String> = match data.str_at(&[key]) {
        "" | "null" => Vec::new(),
        list => serde_json::from_str(list)
            .map_err(|_| Status::internal(format!("{key} in {NAME} is not a JSON list")))?,
    };
    data.set(&[key], serde_json::Value::from(union(stored, own)).to_string());
    Ok(())
}

fn union<T: Clone + PartialEq>(mut all: Vec<T>, more: &[T]) -> Vec<T> {
    for item in more {
        if !all.contains(item) {
            all.push(item.clone());
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_bundle_has_no_key_and_is_otherwise_unchanged() {
        let block =
            |label: &str, body: &str| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
        let first = block("CERTIFICATE", "AAAA");
        let second = block("CERTIFICATE", "BBBB");
        for label in ["PRIVATE KEY", "RSA PRIVATE KEY", "ENCRYPTED PRIVATE KEY"] {
            let key = block(label, "a2V5");
            assert_eq!(certificates_only(&format!("{key}{first}{key}{second}")), format!("{first}{second}"));
        }
        let commented = format!("# Cluster CA\n{first}").replace('\n', "\r\n");
        assert_eq!(certificates_only(&commented), commented);
    }
}
