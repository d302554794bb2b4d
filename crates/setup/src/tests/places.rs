use std::collections::{BTreeMap, BTreeSet};

use coffer_providers::login::OwnAccount;

use super::*;
use crate::places::Proof;

const LONG: &str = "Made-by-hand-7-and-long-enough";
const SHORT: &str = "Short-7-word";

/// A cluster with these Secrets, each given as `NAMESPACE/NAME`.
fn cluster(secrets: &[(&str, Values<'_>)]) -> Snapshot {
    let mut snapshot = Snapshot { is_complete: true, ..Snapshot::default() };
    for (name, values) in secrets {
        let (namespace, name) = name.split_once('/').unwrap();
        let mut secret = Secret::new(namespace, name);
        secret.data = values.iter().map(|(key, it)| ((*key).to_owned(), (*it).to_owned().into())).collect();
        snapshot.add_secret(secret);
    }
    snapshot
}

fn url(engine: &str, password: &str) -> String {
    format!("{engine}://shop:{password}@db.test/shop")
}

/// A scope that names the server `db.test`, and these namespaces or else all.
fn scope(namespaces: &[&str]) -> Scope {
    Scope {
        namespaces: (!namespaces.is_empty()).then(|| namespaces.iter().map(|it| (*it).to_owned()).collect()),
        servers: vec!["db.test".parse().unwrap()],
        operator_namespace: Some("coffer".to_owned()),
        ..Scope::default()
    }
}

/// Has the named server accept each login.
fn accept(places: &mut Places, scope: &Scope) {
    for place in places.copies.iter_mut().chain([&mut places.main]) {
        let is_named = place.login.as_ref().is_some_and(|it| scope.server_of(it).is_some());
        let account = OwnAccount::default();
        let proof = Proof { host: "db.test".to_owned(), tls: TlsMode::VerifyFull, authority: None, account };
        place.proof = is_named.then_some(Ok(proof));
    }
}

/// The files of a folder, with each document of a YAML file as JSON in a line.
fn files(snapshot: &Snapshot, scope: &Scope) -> BTreeMap<String, String> {
    let mut all = Places::all(snapshot, &Choices::default(), scope, &mut |_, _| {});
    all.credentials.iter_mut().for_each(|it| accept(it, scope));
    let templates = template_engine();
    let folder = Folder::new(all, Planner::new(snapshot, scope, &templates, true), scope, &mut |_, _| {});
    let text = |content| match content {
        Content::Text(text) => text,
        Content::Yaml(documents) => documents.iter().map(|it| format!("{it}\n")).collect(),
    };
    let files = BTreeMap::from_iter(folder.files(&[]).into_iter().map(|(name, it)| (name, text(it))));
    assert!(!files.values().any(|it| it.contains(LONG) || it.contains(SHORT)));
    files
}

fn plan_of(snapshot: &Snapshot, target: &str, scope: &Scope) -> Result<Plan, String> {
    let (namespace, name) = target.split_once('/').unwrap();
    let target = coffer_inventory::target::parse(&[format!("secret/{name}")]).unwrap().remove(0);
    let mut places =
        Places::of(snapshot, (namespace, &target), &Choices::default(), scope).map_err(|it| it.message)?;
    accept(&mut places, scope);
    Planner::new(snapshot, scope, &template_engine(), false).plan(places).map_err(|it| it.message)
}

/// `NAMESPACE/NAME` of the ExternalSecrets, with a `*` after each that has a generator.
fn parts(plan: &Plan) -> String {
    let name = |it: &Proposal| {
        format!("{}/{}{}", it.namespace(), it.name(), if it.has_generator() { "*" } else { "" })
    };
    Vec::from_iter(plan.parts.iter().map(|it| name(&it.proposal))).join(" ")
}

#[test]
fn each_place_gets_what_its_namespace_and_its_server_allow() {
    for (engine, namespaces, expected, remaining) in [
        ("postgresql", &["shop", "billing"][..], "shop/db* billing/db* shop/job", ""),
        ("mysql", &["shop", "billing"], "shop/db* billing/db shop/job", ""),
        ("postgresql", &["shop"], "shop/db* shop/job", "coffer setup -n shop secret/db --copies-in billing"),
    ] {
        let url = url(engine, LONG);
        let bare = [("username", "shop"), ("password", LONG)];
        let snapshot = cluster(&[("shop/db", &[("URL", &url)]), ("shop/job", &bare), ("billing/db", &bare)]);
        let plan = plan_of(&snapshot, "shop/db", &scope(namespaces)).unwrap();
        assert_eq!(parts(&plan), expected);
        assert!(plan.remaining.concat().ends_with(remaining) && plan.has_problem() != remaining.is_empty());
        // A Secret that does not show the server leads to the same plan.
        assert_eq!(parts(&plan_of(&snapshot, "shop/job", &scope(namespaces)).unwrap()), expected);
    }
}

#[test]
fn an_equal_password_is_not_enough_for_a_copy() {
    let other_user = url("mysql", LONG).replace("shop:", "reports:");
    let other_host = url("mysql", LONG).replace("db.test", "other.test");
    for (password, name, values) in [
        (LONG, "billing/db", &[("URL", &*other_user)][..]),
        (LONG, "billing/db", &[("URL", &other_host)]),
        (LONG, "billing/db", &[("username", "reports"), ("password", LONG)]),
        (LONG, "billing/db", &[("MAIL_PASSWORD", LONG)]),
        (LONG, "billing/smtp", &[("password", LONG)]),
        ("changeme", "billing/db", &[("password", "changeme")]),
    ] {
        let snapshot = cluster(&[("shop/db", &[("URL", &url("mysql", password))]), (name, values)]);
        assert_eq!(
            parts(&plan_of(&snapshot, "shop/db", &scope(&[])).unwrap()),
            "shop/db*",
            "{name} {}",
            values[0].0
        );
    }
}

#[test]
fn another_namespace_may_read_only_a_secret_with_the_login() {
    let url = url("mysql", LONG);
    let snapshot =
        cluster(&[("shop/db", &[("URL", &url), ("TOKEN", "own")]), ("billing/db", &[("URL", &url)])]);
    let manifests = plan_of(&snapshot, "shop/db", &scope(&[])).unwrap().manifests();

    let binding = manifests.iter().find(|it| it["subjects"][0]["namespace"] == "billing").unwrap();
    let role =
        manifests.iter().find(|it| it["kind"] == "Role" && it["metadata"] == binding["metadata"]).unwrap();
    let rule = json!({"apiGroups": [""], "resources": ["secrets"], "resourceNames": ["db-shared"], "verbs": ["get"]});
    assert_eq!(role["rules"], json!([rule]));
    let acknowledged = "billing:ServiceAccount/coffer-copy-db,shop:ServiceAccount/coffer-copy-db-shared";
    assert!(manifests[1].to_string().contains(acknowledged), "{}", manifests[1]);
    let shared = manifests.iter().find(|it| it["metadata"]["name"] == "db-shared").unwrap();
    assert_eq!(
        shared["spec"]["data"],
        json!([{"secretKey": "login", "remoteRef": {"key": "db", "property": "coffer-login-db"}}])
    );
}

#[test]
fn a_hand_made_password_ends_by_itself_only_if_the_operator_sees_all_its_places() {
    for (engine, password, has_copy, expected) in [
        ("postgresql", LONG, true, "retireOriginal"),
        ("postgresql", SHORT, false, "retireOriginal Key/URL"),
        ("postgresql", SHORT, true, "ALTER ROLE"),
        ("mysql", LONG, true, ""),
        ("mysql", SHORT, false, "Key/URL"),
        ("mysql", SHORT, true, "annotate secret"),
    ] {
        let url = url(engine, password);
        let secrets = [("billing/db", &[("URL", &*url)][..]), ("shop/db", &[("URL", &url)])];
        let mut files = files(&cluster(&secrets[..=usize::from(has_copy)]), &scope(&[]));
        let summary = files.remove("SUMMARY.txt").unwrap();
        let in_manifests = ["retireOriginal", "Key/URL"]
            .into_iter()
            .filter(|it| files.values().any(|text| text.contains(it)));
        let in_summary = ["ALTER ROLE", "annotate secret"].into_iter().filter(|it| summary.contains(it));
        assert_eq!(Vec::from_iter(in_manifests.chain(in_summary)).join(" "), expected, "{engine} {has_copy}");
    }
}

#[test]
fn a_literal_gets_the_edit_that_makes_it_a_reference() {
    let mut snapshot = cluster(&[("shop/db", &[("URL", &url("postgresql", LONG)), ("password", LONG)])]);
    let mut job = workload("Deployment", "job", env(&[("PGPASSWORD", LONG)]));
    job["metadata"]["namespace"] = "shop".into();
    snapshot.add_workload(job);

    let plan = plan_of(&snapshot, "shop/db", &scope(&["shop"])).unwrap();
    assert!(
        plan.has_problem()
            && plan.remaining[0].contains("valueFrom: {secretKeyRef: {name: db, key: password}}")
    );
    assert!(plan.parts[0].proposal.ended_login().is_none());
}

#[test]
fn only_a_named_server_gets_an_administrator_for_several_namespaces() {
    let foreign = url("postgresql", SHORT).replace("db.test", "elsewhere.test");
    let snapshot =
        cluster(&[("shop/db", &[("URL", &url("postgresql", LONG))]), ("team-b/db", &[("URL", &foreign)])]);

    let all = files(&snapshot, &scope(&[]));
    let folders = BTreeSet::from_iter(all.keys().filter_map(|it| Some(it.rsplit_once('/')?.0)));
    assert_eq!(Vec::from_iter(folders), ["cluster", "namespaces/coffer", "namespaces/shop", "servers"]);
    assert!(all["cluster/shop.db.yaml"].contains(r#""conditions":[{"namespaces":["shop"]}]"#));
    assert!(!all["namespaces/shop/shop.db.yaml"].contains("adminSecretRef"));
    assert!(all["SUMMARY.txt"].contains("team-b/db: its server is not named"));

    let own = files(&snapshot, &scope(&["team-b"]));
    assert!(
        own["servers/postgresql-elsewhere.test-5432.team-b.sql"]
            .contains(r#"GRANT "shop" TO "coffer_team_b""#)
    );
    assert!(!own.keys().any(|it| it.starts_with("cluster")));
}

#[test]
fn a_name_stays_text() {
    for (name, quoted) in
        [("x'; DROP ROLE y; --", r#""x'; DROP ROLE y; --""#), (r#"x" \! y"#, r#""x"" \! y""#)]
    {
        let values = [
            ("host", "db.test"),
            ("port", "5432"),
            ("database", "d"),
            ("username", name),
            ("password", LONG),
        ];
        let files = files(&cluster(&[("shop/db", &values)]), &scope(&[]));
        assert!(
            files["servers/postgresql-db.test-5432.sql"].contains(&format!("GRANT {quoted} TO")),
            "{name}"
        );
        assert!(!files["servers/postgresql-db.test-5432.sh"].contains(name));
    }
}

#[test]
fn two_logins_in_one_secret_get_an_external_secret_each() {
    let values = [("MYSQL", &*url("mysql", SHORT)), ("PG", &url("postgresql", "Other-7-word"))];
    let files = files(&cluster(&[("shop/app", &values)]), &scope(&[]));
    for name in ["app", "app-login"] {
        assert!(files[&format!("namespaces/shop/shop.{name}.yaml")].contains("Key/MYSQL,Key/PG"), "{name}");
    }
}

#[test]
fn new_logins_of_mysql_need_a_list_of_privileges() {
    let application = application(&[("URL", &url("mysql", LONG))], &[]);
    assert!(error(&application, "--role").contains("add --server HOST"));
    let proposal = Proposal::new(&application, &flags("--role --privileges SELECT,INSERT")).unwrap();
    assert_eq!(proposal.generator["spec"]["privileges"], json!(["SELECT", "INSERT"]));
}

#[test]
fn a_pooler_has_to_ask_its_server_about_users() {
    for (setting, is_rejected) in [("AUTH_FILE", true), ("AUTH_QUERY", false)] {
        let mut snapshot =
            cluster(&[("shop/db", &[("URL", &url("postgresql", LONG).replace("db.test", "pool"))])]);
        let mut container = env(&[(setting, "set")]);
        container["image"] = "edoburu/pgbouncer:1.24".into();
        let mut pooler = workload("Deployment", "pool", container);
        pooler["metadata"]["namespace"] = "shop".into();
        pooler["spec"]["template"]["metadata"] = json!({"labels": {"app": "pool"}});
        snapshot.add_workload(pooler);
        let metadata = json!({"name": "pool", "namespace": "shop"});
        snapshot.add("Service", json!({"metadata": metadata, "spec": {"selector": {"app": "pool"}}}));

        let error = plan_of(&snapshot, "shop/db", &scope(&["shop"])).err();
        assert_eq!(error.is_some_and(|it| it.contains("fixed list of users")), is_rejected);
    }
}
