//! BeyondTrust Password Safe.
//! External Secrets 0.16.2 reads only managed accounts: its SDK drops a secret's path.

use coffer_sim::mocks::beyondtrust::BeyondTrust;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario =
        Scenario::new("beyondtrust", mock, |mock| mock.accounts.get_mut("root").unwrap().push('2'));
    scenario.hosts = &["safe.test"];
    let [key, secret] = [("key", BeyondTrust::api_key().as_str()), ("secret", BeyondTrust::SECRET)]
        .map(|(name, value)| json!({"secretRef": scenario.credential(name, value)}));
    let url = format!("https://safe.test{}", BeyondTrust::PATH);
    let server = json!({"apiUrl": url, "verifyCA": true, "retrievalType": "MANAGED_ACCOUNT"});
    let oauth = json!({"clientId": {"value": BeyondTrust::ID}, "clientSecret": secret});

    for (account, auth) in [("root", oauth), ("backup", json!({"apiKey": key}))] {
        scenario.store(account, json!({"beyondtrust": {"auth": auth, "server": server}}));
        scenario.get(account, json!({"key": format!("db/{account}")}));
    }

    scenario.differs(
        r#"request POST \S+/Requests .*"Reason""#,
        "Coffer gives a meaningful reason for a checkout",
    );
    scenario.differs(r"^\w+: capabilities ", "3.0 can push; 0.16.2 could not");
    vec![scenario]
}

fn mock() -> BeyondTrust {
    let accounts = [("root", "<é>\""), ("backup", "word")];
    BeyondTrust {
        accounts: accounts.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        ..BeyondTrust::default()
    }
}
