//! The example with which the page of each store provider starts. Nothing here contacts a store.

use coffer_sim::pages::path;
use coffer_sim::peers::run;
use coffer_types::codec::{json, yaml};
use serde_json::{Value, json};

use super::fixture::coffer;
use super::pages::read;

#[test]
fn the_page_of_each_store_starts_with_a_valid_store_and_an_object_that_uses_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let listed = run(coffer(directory.path()).args(["providers", "-o", "json"])).stdout;
    let listed: Value = serde_json::from_str(&listed).expect("JSON");
    let providers = listed["providers"].as_array().expect("the providers");
    assert!(40 < providers.len());

    for provider in providers {
        let name = provider["name"].as_str().expect("a name");
        let example = first_example(name);
        let [store, user] = &documents(&example)[..] else {
            panic!("the example of {name} must have a store and an object that uses it");
        };
        assert!(store["kind"] == "SecretStore" && store["spec"]["provider"][name].is_object(), "{name}");

        let (kind, reference, remote_key) = if provider["operations"] == json!(["push"]) {
            ("PushSecret", "/spec/secretStoreRefs/0/name", "/spec/data/0/match/remoteRef/remoteKey")
        } else {
            ("ExternalSecret", "/spec/secretStoreRef/name", "/spec/data/0/remoteRef/key")
        };
        assert_eq!(user["kind"], kind, "{name}");
        assert_eq!(user.pointer(reference), Some(&store["metadata"]["name"]), "{name}");
        assert!(user.pointer(remote_key).is_some(), "the example of {name} has no remote key");

        std::fs::write(directory.path().join("example.yaml"), &example).expect("written");
        // A build without the provider may warn about that.
        let strict = (provider["status"] == "available").then_some("--strict");
        let checked = run(coffer(directory.path()).args(["check", "-f", "example.yaml"]).args(strict));
        assert_eq!(checked.code, 0, "{name}: {checked:?}");
    }
}

/// The manifests before the first section of the provider's page.
fn first_example(provider: &str) -> String {
    let page = read(&path(&format!("docs/providers/{}.md", provider.to_lowercase())));
    let introduction = page.split("\n## ").next().unwrap_or_default();
    let block = introduction.split("```").find_map(|block| block.strip_prefix("yaml\n"));
    block.unwrap_or_else(|| panic!("the page of {provider} does not start with an example")).to_owned()
}

fn documents(text: &str) -> Vec<Value> {
    let parsed = yaml::documents(text.as_bytes()).map(|document| {
        let mut encoded = Vec::new();
        json::encode_untyped(&document.expect("YAML").object, &mut encoded);
        serde_json::from_slice(&encoded).expect("JSON")
    });
    parsed.collect()
}
