//! Yandex Lockbox and Certificate Manager. External Secrets 0.16.2 has neither `fetching` nor the instance's account.

use coffer_sim::mocks::yandex::Yandex;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("yandex", mock, |mock| {
        mock.secrets.get_mut("db").unwrap().push([("password".to_owned(), b"rotated".to_vec())].into());
        mock.certificates.get_mut("web").unwrap().1.push_str("rotated");
    });
    scenario.hosts = &[
        "api.cloud.yandex.net",
        "iam.api.cloud.yandex.net",
        "payload.lockbox.api.cloud.yandex.net",
        "data.certificate-manager.api.cloud.yandex.net",
    ];
    let [wrong, spec] = ["wrong", "key"].map(|id| json!({"auth": {"authorizedKeySecretRef": scenario.credential(id, &Yandex::authorized_key(id))}}));
    scenario.store("fails-login", json!({"yandexlockbox": wrong}));

    scenario.store("lockbox-cluster", json!({"yandexlockbox": spec}));
    scenario.get("entry", json!({"key": "db", "property": "password"}));
    scenario.get("binary", json!({"key": "db", "property": "binary", "version": "v1"}));
    scenario.get("whole", json!({"key": "db"}));
    scenario.get("fails-missing", json!({"key": "missing"}));
    scenario.get("fails-entry", json!({"key": "db", "property": "missing"}));
    scenario.extract("entries", json!({"key": "db"}));
    scenario.extract("coffer-fails-extract", json!({"key": "db", "property": "missing"}));
    scenario.find("fails-find", json!({"name": {"regexp": ".*"}}));

    scenario.store("certificates", json!({"yandexcertificatemanager": spec}));
    scenario.get("bundle", json!({"key": "web"}));
    scenario.get("chain", json!({"key": "web", "property": "chain", "version": "v1"}));
    scenario.get("private-key", json!({"key": "web", "property": "privateKey"}));
    scenario.get("fails-property", json!({"key": "web", "property": "other"}));
    scenario.get("fails-certificate", json!({"key": "missing"}));
    scenario.extract("parts", json!({"key": "web"}));

    scenario.differs("coffer-fails-extract", "upstream ignores the property of an extract");
    scenario.differs(
        r"^eso: request POST \S+ApiEndpointService/Get ",
        "Coffer takes the service's address from the list that both request",
    );
    scenario.differs(
        r"^coffer: request \S+ \S+ContentService/Get .*v1$",
        "3.0 sends the version of a certificate; 0.16.2 ignored it",
    );
    vec![scenario]
}

fn mock() -> Yandex {
    let mut mock = Yandex::default();
    let entries = [("password", "<é>\n".as_bytes()), ("binary", b"\xff\0"), ("empty", b"")];
    mock.secrets
        .insert("db".to_owned(), vec![entries.map(|(key, value)| (key.to_owned(), value.to_vec())).into()]);
    mock.certificates
        .insert("web".to_owned(), (vec!["leaf\n".to_owned(), "root".to_owned()], "key\n\n".to_owned()));
    mock
}
