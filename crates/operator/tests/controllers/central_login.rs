//! A ClusterGenerator that reads its login from one namespace.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_operator::validation::check_names;
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};

use crate::generators::STATES;
use crate::service::{Service, answer};
use crate::target_world::message;
use crate::world::{ES, SECRETS, World, data, encode, generated, rehearse, seconds};

pub(crate) const CLUSTER_GENERATORS: &str = "clustergenerators";

/// A change of a manifest.
pub(crate) type Edit = fn(&mut Json);

/// Builds a ClusterGenerator for the namespaces with the label `registry`, whose login is the Secret `aws` in
/// the namespace `logins`.
pub(crate) fn ecr_generator() -> Json {
    let key = json!({
        "accessKeyIDSecretRef": {"name": "aws", "key": "id"},
        "secretAccessKeySecretRef": {"name": "aws", "key": "secret"},
    });
    json!({
        "kind": "ClusterGenerator",
        "metadata": {"annotations": {"coffer.dev/login-namespace": "logins"}},
        "spec": {
            "kind": "ECRAuthorizationToken",
            "conditions": [{"namespaceSelector": {"matchLabels": {"registry": "yes"}}}],
            "generator": {"ecrAuthorizationTokenSpec": {"region": "eu-west-1", "auth": {"secretRef": key}}},
        },
    })
}

/// Creates the Secret `aws` in `namespace`, with an access key of this ID.
pub(crate) fn put_login(world: &World, namespace: &str, id: &str) {
    world.api.put(
        SECRETS,
        namespace,
        "aws",
        json!({"data": {"id": encode(id), "secret": encode("private")}}),
    );
}

/// Creates a world with a simulated ECR, in which no namespace is trusted. The password of each token is the ID
/// of the key that has signed its request.
fn world() -> (World, Service) {
    let mut world = World::new();
    let expires = world.clock.now().as_second() + 12 * 3600;
    let service = Service::install(&mut world, move |request| {
        let key = request.headers()["authorization"].to_str().unwrap().split(['=', '/']).nth(1).unwrap();
        let token = BASE64_STANDARD.encode(format!("AWS:{key}"));
        let entry =
            json!({"authorizationToken": token, "expiresAt": expires, "proxyEndpoint": "https://ecr"});
        Ok(answer(200, json!({"authorizationData": [entry]})))
    });

    world.options.trusted_namespaces = [String::new()].into_iter().collect();
    world.namespace("ns", json!({"registry": "yes"}));
    world.namespace("logins", json!({}));
    put_login(&world, "logins", "central");
    (world, service)
}

fn password(world: &World, namespace: &str) -> Option<String> {
    data(&world.api.get(SECRETS, namespace, "es")?).remove("password")
}

#[tokio::test]
async fn the_admitted_namespaces_get_tokens_of_a_login_that_they_neither_see_nor_choose() {
    let (world, _) = world();
    world.api.put(CLUSTER_GENERATORS, "", "ecr", ecr_generator());
    for (namespace, label) in [("ns", "yes"), ("rival", "yes"), ("outside", "no")] {
        world.namespace(namespace, json!({"registry": label}));
        let mut object = generated("ClusterGenerator", "ecr", "1h");
        object["metadata"]["annotations"] = json!({"coffer.dev/retire": "when-unused"});
        world.api.put(ES, namespace, "es", object);
    }
    put_login(&world, "rival", "own");

    let _operator = world.start("operator", |_| {}).await;
    world.pass(seconds(2 * 3600)).await;

    let passwords = ["ns", "rival", "outside"].map(|namespace| password(&world, namespace));
    assert_eq!(passwords, [Some("central".to_owned()), Some("central".to_owned()), None]);
    let reads = world.api.take_requests().into_iter().filter(|request| request.location.name == "aws");
    assert_eq!(
        std::collections::BTreeSet::from_iter(reads.map(|request| request.location.namespace)),
        ["logins".to_owned()].into()
    );
    for secret in world.api.all(SECRETS).iter().filter(|it| it["metadata"]["name"] != "aws") {
        let text = format!("{:?}", data(secret));
        assert!(!text.contains("private") && !text.contains(&encode("private")), "{}", secret["metadata"]);
    }
    assert_eq!(world.api.all(STATES), [Json::Null; 0]);

    let report = rehearse(world.config("plan")).await.unwrap();
    let verdicts = Vec::from_iter(report.items.iter().map(|it| format!("{} {}", it.namespace, it.verdict)));
    assert_eq!(verdicts, ["ns unchanged", "outside unknown", "rival unchanged"]);
}

#[tokio::test]
async fn a_namespaced_generator_cannot_borrow_the_login() {
    let (world, service) = world();
    let mut generator = ecr_generator();
    generator["kind"] = "ECRAuthorizationToken".into();
    generator["spec"] = generator["spec"]["generator"]["ecrAuthorizationTokenSpec"].clone();
    world.api.put("ecrauthorizationtokens", "ns", "ecr", generator);
    world.api.put(ES, "ns", "es", generated("ECRAuthorizationToken", "ecr", "1h"));
    let _operator = world.start("operator", |_| {}).await;

    assert_eq!((password(&world, "ns"), service.take_requests().len()), (None, 0));
    assert!(world.events("ecr").contains("it belongs in the metadata of a ClusterGenerator"));
}

#[tokio::test]
async fn the_operator_rejects_what_the_validator_rejects() {
    let edits: [(Edit, &str); 3] = [
        (|it| it["spec"]["conditions"] = Json::Null, "needs spec.conditions"),
        (
            |it| it["metadata"]["annotations"]["coffer.dev/login-namespace"] = "".into(),
            "the name of a namespace",
        ),
        (
            |it| {
                it["spec"]["kind"] = "Grafana".into();
                it["spec"]["generator"] = json!({"grafanaSpec": {}});
            },
            "is only for the kinds ACRAccessToken,",
        ),
    ];

    for (edit, expected) in edits {
        let (world, service) = world();
        let mut generator = ecr_generator();
        edit(&mut generator);
        let problem = check_names(&generator).remove(0).message;
        assert!(problem.contains(expected), "{problem}");

        put_login(&world, "ns", "own");
        world.api.put(CLUSTER_GENERATORS, "", "ecr", generator);
        world.api.put(ES, "ns", "es", generated("ClusterGenerator", "ecr", "1h"));

        let _operator = world.start("operator", |_| {}).await;
        assert!(message(&world, "es").ends_with(&problem), "{}", message(&world, "es"));
        assert_eq!((password(&world, "ns"), service.take_requests().len()), (None, 0));
    }
}

#[tokio::test]
async fn a_namespace_in_a_reference_keeps_its_meaning_and_gets_a_warning() {
    let (world, _) = world();
    let mut generator = ecr_generator();
    let key = &mut generator["spec"]["generator"]["ecrAuthorizationTokenSpec"]["auth"]["secretRef"];
    key["accessKeyIDSecretRef"]["namespace"] = "logins".into();
    assert_eq!(check_names(&generator), []);

    generator["metadata"]["annotations"] = json!({});
    let warning = "spec.generator.ecrAuthorizationTokenSpec.auth.secretRef.accessKeyIDSecretRef.namespace has no \
        effect, because this ClusterGenerator reads its references from the namespace that uses it; remove it, or set \
        the annotation coffer.dev/login-namespace and spec.conditions";
    assert_eq!(Vec::from_iter(check_names(&generator).iter().map(ToString::to_string)), [warning]);

    put_login(&world, "ns", "own");
    world.api.put(CLUSTER_GENERATORS, "", "ecr", generator);
    world.api.put(ES, "ns", "es", generated("ClusterGenerator", "ecr", "1h"));
    let _operator = world.start("operator", |_| {}).await;
    assert_eq!((password(&world, "ns").unwrap().as_str(), world.events("ecr").trim()), ("own", warning));
    let report = rehearse(world.config("plan")).await.unwrap();
    assert_eq!(report.warnings[0].message, warning);
}

#[test]
fn the_namespace_of_a_shared_administrator_gets_no_warning() {
    let page = std::fs::read_to_string(coffer_sim::pages::path("docs/rotation/databases.md")).unwrap();
    let block = page.split("```yaml\n").find(|block| block.contains("kind: ClusterGenerator")).unwrap();
    let mut documents = coffer_types::codec::yaml::documents(block.split("```").next().unwrap().as_bytes());
    let mut text = Vec::new();
    coffer_types::codec::json::encode_untyped(&documents.next().unwrap().unwrap().object, &mut text);
    let generator: Json = serde_json::from_slice(&text).unwrap();

    assert!(generator["spec"]["generator"].to_string().contains(r#""namespace""#), "{generator}");
    assert_eq!(check_names(&generator), []);
}
