use std::sync::Arc;

use clap::ValueEnum;
use coffer_model::secret::{Secret, SecretMap};
use coffer_resolver::render::{TemplateSources, render_offline};
use coffer_runtime::clock::SystemClock;
use coffer_sim::random::SeededRandom;
use serde_json::{Value as Json, json};

use super::*;
use crate::owner::Owner;
use crate::places::Place;
use crate::proposal::Destination;

mod places;
mod redis;

const PASSWORD: &str = "p@ss/w:rd #1+é%";
const ENCODED: &str = "p%40ss%2Fw%3Ard%20%231%2B%C3%A9%25";
const SERVER: &str = "--engine postgresql --host pg --database shop --user shop";

/// The keys of a Secret with their values.
type Values<'a> = &'a [(&'a str, &'a str)];

/// Parses flags such as `--port=5432 --role`.
fn flags(words: &str) -> Choices {
    let mut choices = Choices::default();
    let mut words = words.split([' ', '=']).filter(|word| !word.is_empty());
    while let Some(flag) = words.next() {
        let mut value = || words.next().unwrap().to_owned();
        match flag {
            "--admin-secret" => choices.admin_secret = Some(value()),
            "--engine" => choices.engine = Some(ValueEnum::from_str(&value(), false).unwrap()),
            "--host" => choices.host = Some(value()),
            "--port" => choices.port = Some(value().parse().unwrap()),
            "--database" => choices.database = Some(value()),
            "--user" => choices.user = Some(value()),
            "--tls-mode" => choices.tls_mode = Some(ValueEnum::from_str(&value(), false).unwrap()),
            "--password-key" => choices.password_key = Some(value()),
            "--keep-key" => choices.keep_key.push(value()),
            "--privileges" => choices.privileges = value().split(',').map(str::to_owned).collect(),
            "--role" => choices.role = true,
            "--in-place" => choices.in_place = true,
            _ => panic!("{flag}"),
        }
    }
    choices
}

fn template_engine() -> coffer_template::Engine {
    coffer_template::Engine::new(Arc::new(SystemClock::new()), SeededRandom::of_test())
}

fn application(values: &[(&str, &str)], workloads: &[Json]) -> Application {
    let mut secret = Secret::new("ns", "db");
    secret.data = values.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned().into())).collect();
    let mut application = Application::of(secret);
    application.select_consumers(workloads);
    application
}

fn workload(kind: &str, name: &str, mut container: Json) -> Json {
    container["name"] = "main".into();
    json!({"kind": kind, "metadata": {"name": name}, "spec": {"template": {"spec": {"containers": [container]}}}})
}

/// Builds a container with these variables. A value that starts with `key:` refers to that key of the Secret.
fn env(variables: &[(&str, &str)]) -> Json {
    let variable = |(name, value): &(&str, &str)| match value.strip_prefix("key:") {
        Some(key) => json!({"name": name, "valueFrom": {"secretKeyRef": {"name": "db", "key": key}}}),
        None => json!({"name": name, "value": value}),
    };
    json!({"env": variables.iter().map(variable).collect::<Json>()})
}

fn error(application: &Application, words: &str) -> String {
    let error = Proposal::new(application, &flags(words)).err().expect("an error");
    let text = format!("{}\n  {}", error.message, error.next);
    assert!(!text.contains(PASSWORD) && !text.contains("hunter2"), "{text}");
    text
}

/// The keys that the proposal writes, given these fetched `values`.
fn rendered(proposal: &Proposal, values: &[(&str, &str)]) -> Vec<(String, String)> {
    let values: SecretMap =
        values.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned().into())).collect();
    let secret =
        render_offline(&proposal.external_secret, &values, &TemplateSources::default(), &template_engine());
    let secret: Secret = serde_json::from_value(secret.unwrap()).unwrap();
    secret
        .data
        .into_iter()
        .map(|(key, value)| (key, String::from_utf8(value.expose().to_vec()).unwrap()))
        .collect()
}

/// The plan for the Secret of `application`, in a cluster that has nothing else.
fn plan(application: &Application, words: &str) -> Plan {
    let mut own = Application::of(application.secret.clone());
    own.select_consumers(application.manifests.values());
    own.owner = application.owner.clone();
    own.services = application.services.clone();
    own.administered.clone_from(&application.administered);
    let main = Place { application: own, login: None, choices: flags(words), proof: None };
    let places = Places { main, copies: Vec::new(), others: Vec::new() };
    Planner::new(&Snapshot::default(), &Scope::default(), &template_engine(), false).plan(places).unwrap()
}

fn advice(application: &Application, words: &str) -> String {
    Advice::new(&plan(application, words), &Surroundings::default()).text()
}

#[test]
fn a_connection_string_gets_the_new_login_and_keeps_everything_else() {
    for (form, old) in [
        ("postgresql://USER:PASSWORD@pg:5432/shop?sslmode=require&sslkey=/tls/key", ENCODED),
        ("postgresql+asyncpg://USER:PASSWORD@[::1]/shop", ENCODED),
        ("postgres://USER:PASSWORD@pg/shop", "never@escaped:1/x"),
        ("jdbc:postgresql://pg/shop?user=USER&password=PASSWORD&ApplicationName={{web}}", ENCODED),
        ("jdbc:mariadb://pg/shop?password=PASSWORD&user=USER&allowPublicKeyRetrieval=true", ENCODED),
        ("mysql://USER:PASSWORD@pg/shop?ssl={\"verifyIdentity\":true}", ENCODED),
        ("USER:PASSWORD@tcp(pg:3306)/shop?parseTime=true", PASSWORD),
        (
            "host=pg port=5432 dbname=shop user=USER password='PASSWORD' sslmode=disable",
            r"it\'s a \\ secret;",
        ),
        ("Host=pg;Port=5432;Database=shop;User Id=USER;Password=\"PASSWORD\";Pooling=true", "a; b 'secret'"),
    ] {
        let filled = |user: &str, password: &str| form.replace("USER", user).replace("PASSWORD", password);
        let application = application(&[("URL", &filled("shop", old)), ("other", "hunter2-hunter2")], &[]);
        let proposal = Proposal::new(&application, &flags("--role --privileges ALL"))
            .unwrap_or_else(|why| panic!("{form}: {why}"));

        let written = rendered(&proposal, &[("username", "shop_a"), ("password", "new")]);
        assert_eq!(written, [("URL".to_owned(), filled("shop_a", "new"))]);
        let printed = format!(
            "{} {} {}",
            proposal.generator,
            proposal.external_secret,
            advice(&application, "--role --privileges ALL")
        );
        assert!([old, PASSWORD, "hunter2"].iter().all(|it| !printed.contains(it)), "{printed}");
    }
}

#[test]
fn a_name_and_a_password_are_escaped_only_inside_a_url() {
    let url = format!("postgresql://my%20shop%40x:{ENCODED}@pg/shop");
    let with_plus = format!("jdbc:postgresql://pg/shop?password={}", ENCODED.replace("%20", "+"));
    let line = format!("{PASSWORD}\n");
    let values = [("db-url", &*url), ("jdbc", &with_plus), ("password", &line), ("user", "my shop@x")];
    let proposal = Proposal::new(&application(&values, &[]), &flags("--password-key password")).unwrap();

    let written = rendered(&proposal, &[("username", "my shop@x_a"), ("password", "a/b&c")]);
    assert_eq!(
        Vec::from_iter(written.iter().map(|(_, value)| value.as_str())),
        [
            "postgresql://my%20shop%40x_a:a%2Fb%26c@pg/shop",
            "jdbc:postgresql://pg/shop?password=a%2Fb%26c",
            "a/b&c",
            "my shop@x_a"
        ]
    );
}

#[test]
fn only_the_keys_of_the_applications_login_change() {
    let reader = "postgresql://reader:hunter2-hunter2@pg/shop";
    let cases: [(Values<'_>, &str, &str); 9] = [
        (&[("DB_PASS", PASSWORD), ("DB_USER", "shop"), ("MAIL_USERNAME", "shop")], SERVER, "DB_PASS DB_USER"),
        (&[("APP_PASSWORD", PASSWORD), ("APP_USER", "shop")], SERVER, "APP_PASSWORD APP_USER"),
        (
            &[("PGPASSWORD", PASSWORD), ("PGUSER", "shop"), ("password", "hunter2"), ("user", "shop")],
            SERVER,
            "PGPASSWORD PGUSER",
        ),
        (&[("database", "shop"), ("password", "shop"), ("username", "shop")], SERVER, "password username"),
        (&[("password", PASSWORD), ("postgres-password", PASSWORD)], SERVER, "password username"),
        (&[("DB_PASS", PASSWORD), ("DB_USER", "shop"), ("password", "hunter2")], SERVER, "DB_PASS DB_USER"),
        (&[("copy", PASSWORD), ("password", PASSWORD), ("user", "shop")], SERVER, "copy password user"),
        (
            &[("password", PASSWORD), ("reports", reader), ("user", "shop")],
            "--password-key password --host pg --port 5432 --database shop",
            "password user",
        ),
        (
            &[("mariadb-password", PASSWORD), ("mariadb-root-password", "hunter2"), ("user", "shop")],
            "--engine mariadb --host m --database shop",
            "mariadb-password",
        ),
    ];
    for (values, words, expected) in cases {
        let proposal = Proposal::new(&application(values, &[]), &flags(words)).unwrap();
        assert_eq!(Vec::from_iter(proposal.templates.by_key.into_keys()).join(" "), expected);
        assert_eq!(proposal.external_secret["spec"]["target"]["creationPolicy"], "Merge");
    }
}

#[test]
fn the_password_of_another_service_stays_even_if_it_is_the_same() {
    let others = [("API_TOKEN", PASSWORD), ("MAIL_PASSWORD", PASSWORD), ("MAIL_USERNAME", "shop")];
    for (own, words, expected) in [
        (["DB_PASSWORD", "DB_USER", "SHOP_PASSWORD"], "", "DB_PASSWORD DB_USER SHOP_PASSWORD"),
        (["password", "user", "PASSWD"], "", "PASSWD password user"),
        (
            ["WEB_PASSWORD", "WEB_USER", "web-pwd"],
            "--password-key WEB_PASSWORD",
            "WEB_PASSWORD WEB_USER web-pwd",
        ),
    ] {
        let values = [&others[..], &[(own[0], PASSWORD), (own[1], "shop"), (own[2], PASSWORD)]].concat();
        let application = application(&values, &[]);
        let proposal = Proposal::new(&application, &flags(&format!("{SERVER} {words}"))).unwrap();

        assert!(
            advice(&application, &format!("{SERVER} {words}"))
                .contains("The key MAIL_PASSWORD has the same password")
        );
        assert_eq!(Vec::from_iter(proposal.templates.by_key.into_keys()).join(" "), expected);
    }

    let ambiguous = application(&[("MAIL_PASSWORD", PASSWORD), ("WEB_PASSWORD", PASSWORD)], &[]);
    assert!(error(&ambiguous, SERVER).contains("--password-key"));
}

#[test]
fn a_key_that_mixes_the_password_with_another_secret_is_refused_unless_it_is_kept() {
    let url = format!("postgresql://shop:{ENCODED}@pg/shop");
    for mixed in [
        format!("{url}?sslpassword=hunter2"),
        format!("{url}?x=hunter2hunter2hunter2hunter2"),
        format!("{url}?note=hunter2_of_the_api"),
        format!("database:\n  password: {PASSWORD}\nmail: hunter2"),
        format!("{{\"url\": \"{url}\", \"token\": \"hunter2\"}}"),
    ] {
        let values = [("api-key", "hunter2_of_the_api"), ("mixed", &mixed), ("password", PASSWORD)];
        let application = application(&values, &[]);
        assert!(
            error(&application, SERVER).contains("the key mixed of Secret db mixes the login"),
            "{mixed}"
        );

        let proposal = Proposal::new(&application, &flags(&format!("{SERVER} --keep-key mixed"))).unwrap();
        assert!(!proposal.templates.by_key.contains_key("mixed"));
    }
}

#[test]
fn the_server_is_taken_from_the_variables_of_those_who_read_the_password() {
    let mut container =
        env(&[("KC_DB", "postgres"), ("DB_PASS", "key:p"), ("DB_USER", "key:u"), ("REDIS_DB", "0")]);
    container["envFrom"] = json!([{"configMapRef": {"name": "settings"}, "prefix": "PG"}]);
    let unrelated = env(&[("DB_HOST", "elsewhere"), ("TOKEN", "key:token")]);
    let workloads = [workload("Deployment", "web", container), workload("Deployment", "other", unrelated)];

    let mut application = application(&[("p", PASSWORD), ("token", "hunter2"), ("u", "shop")], &workloads);
    let settings =
        [("HOST", "pg:5432"), ("DATABASE", "orders"), ("SSLMODE", "disable"), ("LOG_HOSTNAME", "false")];
    application
        .config_maps
        .insert("settings".to_owned(), settings.map(|(a, b)| (a.to_owned(), b.to_owned())).into());
    Arc::make_mut(&mut application.services).insert("pg".to_owned(), json!({}));

    let proposal = Proposal::new(&application, &flags("")).unwrap();
    let expected = json!({"engine": "postgresql", "host": "pg.ns.svc", "port": 5432, "database": "orders",
        "role": "shop", "adminSecretRef": {"name": "db-admin"}, "tls": {"mode": "disable"}});
    assert_eq!(proposal.generator["spec"], expected);
    assert_eq!(Vec::from_iter(proposal.templates.by_key.keys()), ["p", "u"]);
}

#[test]
fn what_is_missing_or_ambiguous_names_its_flag() {
    let two_hosts = format!("postgresql://shop:{ENCODED}@one,two/shop");
    let cases: [(Values<'_>, &str, &str); 7] = [
        (&[("token", "hunter2")], SERVER, "add --password-key KEY; its keys are: token"),
        (
            &[("a-pass", "hunter2"), ("b-pass", PASSWORD)],
            SERVER,
            "in a-pass, b-pass\n  add --password-key KEY",
        ),
        (
            &[("password", PASSWORD)],
            "",
            "add --engine postgresql|mysql|redis --host HOST --database NAME --user NAME",
        ),
        (
            &[("a-pass", "hunter2"), ("b-pass", PASSWORD)],
            "--engine mysql",
            "add --password-key KEY --host HOST --database NAME --user NAME",
        ),
        (&[("password", PASSWORD)], "--engine mysql", "add --host"),
        (&[("password", PASSWORD)], "--engine mysql --host db:3306", "give a port with --port"),
        (&[("url", &two_hosts)], "", "found more than one host, in url\n  add --host"),
    ];
    for (values, words, expected) in cases {
        let text = error(&application(values, &[]), words);
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_secret_is_never_taken_for_the_name_of_the_database_or_the_user() {
    let with_password = format!("Data Source=pg;Password={PASSWORD}");
    for (name, value) in [
        ("ConnectionStrings__ShopDb", &*with_password),
        ("REPORTS_DB", "sqlserver://sa:hunter2@reports"),
        ("REPORTS_DB_USER", "sa/hunter2@reports"),
        ("SECRET_KEY_DB", "hunter2"),
        ("apiKeyDbUser", "hunter2"),
    ] {
        let reader = workload("Deployment", "web", env(&[("DB_PASSWORD", "key:password"), (name, value)]));
        let as_key = application(&[("password", PASSWORD), (name, value)], &[]);
        let as_variable = application(&[("password", PASSWORD)], &[reader]);

        for application in [as_key, as_variable] {
            assert!(
                error(&application, "--engine mysql --host m --user shop").contains("add --database"),
                "{name}"
            );
            assert!(
                error(&application, "--engine mysql --host m --database shop").contains("add --user"),
                "{name}"
            );
        }
    }
}

#[test]
fn a_product_whose_name_contains_a_word_for_a_secret_still_shows_its_database() {
    let values = [("KEYCLOAK_DATABASE_NAME", "realms"), ("PASSBOLT_DB_USER", "shop"), ("password", PASSWORD)];
    let proposal = Proposal::new(&application(&values, &[]), &flags("--engine mysql --host m")).unwrap();
    assert_eq!(
        (&proposal.generator["spec"]["database"], &proposal.generator["spec"]["user"]),
        (&json!("realms"), &json!("shop"))
    );
}

#[test]
fn a_connection_string_without_a_readable_password_is_not_taken_for_the_password() {
    for text in [
        "postgresql://shop:hunter2?x@pg/shop",
        "postgresql://shop@pg/shop",
        "sqlserver://sa:hunter2@pg",
        "Data Source=pg;Password=hunter2",
    ] {
        let message = error(&application(&[("URL", text)], &[]), &format!("{SERVER} --password-key URL"));
        assert!(message.contains("no password can be read from it"), "{message}");
    }
}

/// A container that listens on PostgreSQL's port and reads the password.
fn listener(image: &str) -> Json {
    let mut container = env(&[("DB_PASSWORD", "key:password")]);
    container["image"] = image.into();
    container["ports"] = json!([{"containerPort": 5432}]);
    container
}

fn advice_for(workload: Json) -> String {
    let application = application(&[("password", PASSWORD)], &[workload]);
    advice(&application, SERVER)
}

#[test]
fn a_workload_is_told_to_ignore_the_secret_only_if_nothing_in_it_logs_in() {
    let mut server = workload("StatefulSet", "pg", listener("postgres:17"));
    let text = advice_for(server.clone());
    assert!(text.contains("annotate statefulset/pg coffer.dev/ignored-secrets=db\n"), "{text}");

    let mut exporter = env(&[("DATA_SOURCE_PASS", "key:password")]);
    exporter["name"] = "metrics".into();
    server["spec"]["template"]["spec"]["containers"].as_array_mut().unwrap().push(exporter);
    let text = advice_for(server);
    assert!(text.contains("may log in with that password: metrics") && !text.contains("annotate"), "{text}");

    let text = advice_for(workload("Deployment", "pooler", listener("percona/percona-pgbouncer:1.24")));
    assert!(text.contains("Deployment/pooler (container main) reads the password"), "{text}");
    assert!(!text.contains("annotate statefulset") && !text.contains("runs the database"), "{text}");
}

#[test]
fn the_printed_annotation_keeps_the_secrets_that_are_ignored_already() {
    let mut server = workload("StatefulSet", "pg", listener("postgres:17"));
    server["metadata"]["annotations"] = json!({"coffer.dev/ignored-secrets": "one, two"});

    let text = advice_for(server).replace('\'', "");
    assert!(
        text.contains("annotate --overwrite statefulset/pg coffer.dev/ignored-secrets=one,two,db\n"),
        "{text}"
    );
}

#[test]
fn a_printed_grant_covers_only_the_applications_database() {
    let application = application(&[("password", PASSWORD)], &[]);
    for words in ["", "--role --privileges ALL"] {
        let text =
            advice(&application, &format!("--engine mysql --host m --user shop --database my_shop% {words}"));
        assert!(text.contains(r" ON `my\_shop\%`.* TO ") && text.contains("partial_revokes"), "{text}");
    }
}

#[test]
fn each_consumer_is_sorted_by_what_a_rotation_would_do_to_it() {
    let password_only = env(&[("DB_USER", "shop"), ("DB_PASSWORD", "key:password")]);
    let both = env(&[("DB_USER", "key:username"), ("DB_PASSWORD", "key:password")]);
    let mut server = password_only.clone();
    server["image"] = "bitnami/postgresql:17".into();
    server["ports"] = json!([{"containerPort": 5432}]);
    let mut finished = workload("Job", "migrate", password_only.clone());
    finished["status"]["conditions"] = json!([{"type": "Complete", "status": "True"}]);

    let workloads = [
        workload("Deployment", "fixed", password_only),
        workload("Deployment", "web", both.clone()),
        workload("StatefulSet", "single", both),
        workload("StatefulSet", "postgresql", server),
        workload("Deployment", "mail", env(&[("TOKEN", "key:token")])),
        finished,
    ];
    let application =
        application(&[("password", PASSWORD), ("token", "x"), ("username", "shop")], &workloads);
    let findings = |words| {
        Findings::of(&application, &Proposal::new(&application, &flags(words)).unwrap(), &template_engine())
    };

    let found = findings(SERVER);
    assert_eq!(Vec::from_iter(found.failing.iter().map(|it| &it.consumer)), ["Deployment/fixed"]);
    assert_eq!(Vec::from_iter(found.failing_later.iter().map(|it| &it.consumer)), ["Job/migrate"]);
    assert_eq!(Vec::from_iter(found.servers.iter().map(|it| &it.workload)), ["StatefulSet/postgresql"]);
    assert_eq!(found.following, ["Deployment/web", "StatefulSet/single"]);
    assert_eq!(found.interrupted, ["StatefulSet/single"]);
    assert!(!findings("--engine mysql --host m --database shop").has_problem());
}

#[test]
fn an_account_of_mysql_keeps_its_name_and_the_advice_begins_with_the_price() {
    let application = application(&[("url", &format!("mysql://shop:{ENCODED}@db/shop"))], &[]);
    let proposal = Proposal::new(&application, &flags("")).unwrap();

    assert_eq!(proposal.generator["spec"]["user"], "shop");
    assert_eq!(proposal.external_secret["metadata"]["annotations"]["coffer.dev/keep-for"], "24h");
    let text = advice(&application, "");
    assert!(text.lines().next().unwrap().ends_with("will revoke its present password."), "{text}");
    assert!(text.contains("use --role") && !text.contains("will not recognize"), "{text}");
}

#[test]
fn a_secret_that_another_program_writes_gets_a_new_target() {
    for (metadata, writer) in [
        (json!({"annotations": {"meta.helm.sh/release-name": "shop"}}), "Helm"),
        (json!({"labels": {"kustomize.toolkit.fluxcd.io/name": "apps"}}), "Flux"),
        (json!({"managedFields": [{"manager": "argocd-controller"}]}), "Argo CD"),
    ] {
        let application = owned(application(&[("password", PASSWORD)], &[]), metadata, &[]);
        let proposal = Proposal::new(&application, &flags(SERVER)).unwrap();
        assert_eq!(proposal.external_secret["spec"]["target"]["name"], "db-rotating");
        let text = advice(&application, SERVER);
        assert!(
            text.contains(&format!("because {writer} writes it"))
                && text.contains("Point the chart at")
                && !text.contains("remove Secret"),
            "{text}"
        );
    }
}

fn with_external_secret(values: &[(&str, &str)], spec: Json) -> Application {
    let annotations = json!({"team": "shop", "kubectl.kubernetes.io/last-applied-configuration": "{}"});
    let metadata = json!({"name": "db", "namespace": "ns", "uid": "1", "annotations": annotations});
    let mut application = application(values, &[]);
    application.external_secret = Some(json!({"metadata": metadata, "spec": spec, "status": {}}));
    application
}

fn entries(names: &[&str]) -> Json {
    names.iter().map(|name| json!({"secretKey": name, "remoteRef": {"key": name}})).collect()
}

#[test]
fn an_external_secret_keeps_its_other_entries_and_stops_reading_the_old_login() {
    let url = format!("postgresql://shop:{ENCODED}@pg/shop");
    let template =
        json!({"data": {"URL": "postgresql://shop:{{ .pw | urlquery }}@pg/shop", "TOKEN": "{{ .token }}"}});
    let spec = json!({"secretStoreRef": {"name": "s"}, "data": entries(&["pw", "token"]), "target": {"template": template}});
    let application = with_external_secret(&[("TOKEN", "hunter2"), ("URL", &url)], spec);

    let proposal = Proposal::new(&application, &flags("")).unwrap();
    assert_eq!(proposal.external_secret["spec"]["data"], entries(&["token"]));
    let annotations = json!({"team": "shop", "coffer.dev/retire": "when-unused"});
    assert_eq!(
        proposal.external_secret["metadata"],
        json!({"name": "db", "namespace": "ns", "annotations": annotations})
    );
    let written =
        rendered(&proposal, &[("login_username", "shop_a"), ("login_password", "new"), ("token", "t")]);
    assert_eq!(Vec::from_iter(written.iter().map(|it| &it.1)), ["t", "postgresql://shop_a:new@pg/shop"]);
}

#[test]
fn an_external_secret_without_a_template_keeps_its_keys_and_another_generator_its_schedule() {
    let generated = json!([{"sourceRef": {"generatorRef": {"kind": "Password", "name": "salt"}}}]);
    let spec = json!({"secretStoreRef": {"name": "s"}, "refreshPolicy": "OnChange", "dataFrom": generated,
        "data": entries(&["DB_PASSWORD", "DB_USER", "token"])});
    let application =
        with_external_secret(&[("DB_PASSWORD", PASSWORD), ("DB_USER", "shop"), ("token", "t")], spec);

    let proposal = Proposal::new(&application, &flags(SERVER)).unwrap();
    let spec = &proposal.external_secret["spec"];
    assert_eq!((&spec["data"], &spec["refreshPolicy"]), (&entries(&["token"]), &json!("OnChange")));
    assert_eq!(spec["target"]["template"]["mergePolicy"], "Merge");
    assert!(matches!(&proposal.destination, Destination::Edited(edit) if edit.keeps_schedule));

    let application = with_external_secret(&[("DB_PASSWORD", PASSWORD)], spec.clone());
    assert!(error(&application, SERVER).contains("of the kind DatabaseLogin already"));
}

/// Gives the Secret of `application` this `metadata`, in a namespace with these Clusters of CloudNativePG.
fn owned(mut application: Application, mut metadata: Json, clusters: &[Json]) -> Application {
    (metadata["name"], metadata["namespace"]) = ("db".into(), "ns".into());
    application.secret.metadata = serde_json::from_value(metadata).unwrap();
    application.owner = Owner::of(&application.secret, clusters, &[]);
    application
}

fn owner(version: &str, kind: &str) -> Json {
    json!({"ownerReferences": [{"apiVersion": version, "kind": kind, "name": "pg", "controller": true}]})
}

fn cloud_native_secret() -> Application {
    let password = "Made7UpValue41x";
    let [uri, full_uri] = ["pg-rw.ns", "pg-rw.ns.svc.cluster.local"]
        .map(|host| format!("postgresql://app:{password}@{host}:5432/app"));
    let line = format!("pg-rw:5432:app:app:{password}\n");
    let values = [
        ("fqdn-uri", &*full_uri),
        ("host", "pg-rw"),
        ("password", password),
        ("pgpass", &line),
        ("uri", &uri),
        ("username", "app"),
    ];
    application(&values, &[])
}

#[test]
fn each_form_of_one_login_gets_a_template() {
    let mut application = cloud_native_secret();
    let celery = "db+postgresql://app:Made7UpValue41x@pg-rw/app".to_owned();
    let redis = "redis://:Made7UpValue41x@cache".to_owned();
    application
        .secret
        .data
        .extend([("BROKER_URL".to_owned(), celery.into()), ("SESSIONS".to_owned(), redis.into())]);

    let proposal = Proposal::new(&application, &flags("")).unwrap();
    assert_eq!(proposal.generator["spec"]["host"], "pg-rw.ns.svc.cluster.local");
    let written = rendered(&proposal, &[("username", "app_a"), ("password", "new")]);
    assert_eq!(
        Vec::from_iter(written.iter().map(|it| &it.1)),
        [
            "db+postgresql://app_a:new@pg-rw/app",
            "postgresql://app_a:new@pg-rw.ns.svc.cluster.local:5432/app",
            "new",
            "pg-rw:5432:app:app_a:new\n",
            "postgresql://app_a:new@pg-rw.ns:5432/app",
            "app_a",
        ]
    );
}

#[test]
fn the_secret_of_a_controller_is_neither_changed_nor_deleted() {
    let named =
        json!({"metadata": {"name": "pg"}, "spec": {"bootstrap": {"initdb": {"secret": {"name": "db"}}}}});
    for (metadata, clusters) in [
        (owner("postgresql.cnpg.io/v1", "Cluster"), vec![]),
        (json!({}), vec![named]),
        (owner("bitnami.com/v1alpha1", "SealedSecret"), vec![]),
        (json!({"labels": {"application": "spilo"}}), vec![]),
    ] {
        let application = owned(cloud_native_secret(), metadata, &clusters);
        let proposal = Proposal::new(&application, &flags("")).unwrap();
        assert_eq!(proposal.generator["spec"]["role"], "app");
        assert_eq!(proposal.external_secret["spec"]["target"]["name"], "db-rotating");

        let text = advice(&application, "");
        assert!(
            text.contains("Do not change or delete it") && text.contains(r#"data: (.data | {"host"})"#),
            "{text}"
        );
        assert!(!text.contains("remove Secret") && !text.contains("PASSWORD NULL"), "{text}");
    }
}

#[test]
fn a_fixed_name_is_changed_by_whoever_owns_the_password() {
    let proposal = Proposal::new(&cloud_native_secret(), &flags("--in-place --tls-mode verify-ca")).unwrap();
    assert_eq!(proposal.generator["spec"]["user"], "app");
    assert_eq!(proposal.generator["spec"]["tls"]["caProvider"]["name"], "db-ca");

    let application = owned(cloud_native_secret(), owner("postgresql.cnpg.io/v1", "Cluster"), &[]);
    let proposal = Proposal::new(&application, &flags("--in-place")).unwrap();
    assert_eq!(proposal.generator["kind"], "Password");
    assert_eq!(proposal.external_secret["spec"]["target"]["name"], "db");
    assert_eq!(
        proposal.external_secret["metadata"]["annotations"]["coffer.dev/check-login"],
        "postgresql://pg-rw.ns.svc:5432/app?sslmode=verify-full after-delivery password-key=password username-key=username ca-secret=pg-ca"
    );

    let application = owned(cloud_native_secret(), owner("example.com/v1", "Database"), &[]);
    assert!(error(&application, "--in-place").contains("Database/pg writes Secret db"));
}

#[test]
fn a_redis_server_that_reads_the_secret_is_found_by_its_service() {
    let mut container = env(&[("REDIS_PASSWORD", "key:password")]);
    (container["image"], container["ports"]) = ("valkey/valkey:9".into(), json!([{"containerPort": 6379}]));
    let mut server = workload("StatefulSet", "cache", container);
    server["spec"]["template"]["metadata"] = json!({"labels": {"app": "cache"}});
    let client = workload("Deployment", "web", env(&[("CACHE_URL", "key:CACHE_URL")]));
    let url = format!("redis://:{ENCODED}@cache:6379/1");
    let values = [("CACHE_URL", &*url), ("password", PASSWORD)];
    assert!(
        error(&application(&values, std::slice::from_ref(&client)), "--engine redis")
            .contains("no Redis server")
    );

    let mut application = application(&values, &[server, client]);
    for (name, address) in [("a-headless", "None"), ("cache", "10.0.0.7")] {
        let spec = json!({"clusterIP": address, "selector": {"app": "cache"}, "ports": [{"port": 6379}]});
        Arc::make_mut(&mut application.services).insert(name.to_owned(), spec);
    }
    assert!(Proposal::new(&application, &flags("--engine redis")).is_ok());
    let proposal = Proposal::new(&application, &flags("")).unwrap();
    let itself = json!({"name": "db", "username": "default", "passwordKey": "password"});
    let expected = json!({"engine": "redis", "host": "cache.ns.svc", "port": 6379, "user": "default",
        "adminSecretRef": itself, "tls": {"mode": "disable"}});
    assert_eq!(proposal.generator["spec"], expected);
    assert_eq!(
        Vec::from_iter(rendered(&proposal, &[("password", "new")]).iter().map(|it| &it.1)),
        ["redis://:new@cache:6379/1", "new"]
    );
    let text = advice(&application, "");
    assert!(text.contains("Workloads that get each new login: Deployment/web\n"), "{text}");
    assert!(!text.contains("ignored-secrets") && !text.contains("CREATE"), "{text}");

    // The operator finds the server only behind its Service.
    assert!(
        advice(&application, "--host 10.0.0.9")
            .contains("annotate statefulset/cache coffer.dev/ignored-secrets=db")
    );
}

#[test]
fn a_server_is_found_on_any_port_but_a_tool_is_not() {
    for (image, port, target, expected) in [
        ("redis:8", 7000, json!(7000), Some(6380)),
        ("redis:8", 7000, json!("main"), Some(6380)),
        ("bitnami/redis@sha256:00", 6379, json!(6379), Some(6380)),
        ("redis:8", 26379, json!(26379), None),
        ("redis/redisinsight:2", 5540, json!(5540), None),
    ] {
        let mut container = env(&[("REDIS_PASSWORD", "key:password")]);
        (container["image"], container["ports"]) =
            (image.into(), json!([{"containerPort": port, "name": "main"}]));
        let mut server = workload("StatefulSet", "cache", container);
        server["spec"]["template"]["metadata"] = json!({"labels": {"app": "cache"}});
        let mut application = application(&[("password", PASSWORD)], &[server]);
        let ports = json!([{"port": 9121}, {"port": 6380, "targetPort": target}]);
        Arc::make_mut(&mut application.services)
            .insert("cache".to_owned(), json!({"selector": {"app": "cache"}, "ports": ports}));

        let found =
            Proposal::new(&application, &flags("")).ok().map(|it| it.generator["spec"]["port"].clone());
        assert_eq!(found, expected.map(|it: u16| json!(it)), "{image} {port}");
    }
}

#[test]
fn an_administrator_changes_its_own_password_at_the_server_of_its_database_login() {
    let mut application = application(&[("password", PASSWORD), ("username", "coffer")], &[]);
    let tls = json!({"mode": "verify-ca", "caBundle": "Q0E="});
    let spec = json!({"engine": "postgresql", "host": "pg", "database": "shop", "role": "shop", "adminSecretRef": {"name": "db"}, "tls": tls});
    application.administered = vec![json!({"metadata": {"name": "shop"}, "spec": spec})];

    let proposal = Proposal::new(&application, &flags("")).unwrap();
    let itself = json!({"name": "db", "username": "coffer", "passwordKey": "password"});
    let expected = json!({"engine": "postgresql", "host": "pg", "port": 5432, "database": "shop", "user": "coffer", "adminSecretRef": itself, "tls": tls});
    assert_eq!(proposal.generator["spec"], expected);
    assert!(advice(&application, "").contains("Keep a second administrator"));
}

#[test]
fn an_access_key_needs_only_its_user() {
    let values = [
        ("AWS_ACCESS_KEY_ID", "AKIAMADEUP"),
        ("AWS_REGION", "eu-west-1"),
        ("AWS_SECRET_ACCESS_KEY", "hunter2-hunter2"),
        ("SECRET_KEY", "other"),
    ];
    let application = application(&values, &[]);
    assert!(error(&application, "").ends_with("add --user NAME"));

    let proposal = Proposal::new(&application, &flags("--user uploads")).unwrap();
    assert_eq!(
        (&proposal.generator["kind"], &proposal.generator["spec"]["region"]),
        (&json!("AccessKey"), &json!("eu-west-1"))
    );
    let written = rendered(&proposal, &[("access_key_id", "id"), ("secret_access_key", "secret")]);
    assert_eq!(
        written,
        [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")]
            .map(|(a, b)| (a.to_owned(), b.to_owned()))
    );
}

#[test]
fn a_revocation_is_promised_only_for_a_password_that_the_generator_finds() {
    let jdbc = format!("jdbc:mariadb://db/shop?user=shop&password={ENCODED}");
    for (key, value, is_promised) in [("URL", &*jdbc, true), ("pw", PASSWORD, false)] {
        let application = application(&[(key, value)], &[]);
        let words = format!("--engine mysql --host db --database shop --user shop --password-key {key}");
        let text = advice(&application, &words);
        assert_eq!(
            (text.contains("will revoke"), text.contains("will not recognize")),
            (is_promised, !is_promised),
            "{text}"
        );
    }
}

#[test]
fn a_short_password_is_acknowledged_only_after_a_complete_search_without_a_copy() {
    let copy = || vec!["billing:Secret/db".to_owned()];
    for (password, method, not_awaited, is_complete, expected) in [
        ("Short-7-word", "--in-place", vec![], true, "acknowledged"),
        ("Short-7-word", "--in-place", vec![], false, "waits"),
        ("Short-7-word", "--in-place", copy(), true, "waits loses"),
        ("plain", "--in-place", vec![], true, "waits"),
        ("Long-enough-7-for-any-search", "--in-place", vec![], true, ""),
        ("Long-enough-7-for-any-search", "--in-place", copy(), true, "loses"),
        ("Short-7-word", "--role", copy(), true, ""),
    ] {
        let application = application(&[("password", password)], &[]);
        let mut plan = plan(&application, &format!("{SERVER} {method}"));
        let has_no_hidden_copy = is_complete && not_awaited.is_empty();
        if has_no_hidden_copy {
            plan.parts[0].proposal.acknowledge_short_password(&application);
        }

        let surroundings =
            Surroundings { is_isolated: true, not_awaited, has_no_hidden_copy, ..Surroundings::default() };
        let advice = Advice::new(&plan, &surroundings);
        let found = [
            ("acknowledged", plan.parts[0].proposal.external_secret.to_string().contains("Key/password")),
            ("waits", advice.text().contains("acknowledged-holders=Key/password")),
            ("loses", advice.has_loss()),
        ];
        let found = Vec::from_iter(found.into_iter().filter(|it| it.1).map(|it| it.0));
        assert_eq!(found.join(" "), expected, "{password} {method}");
        assert_eq!(advice.text().contains("billing:Secret/db"), !surroundings.not_awaited.is_empty());
    }
}

#[test]
fn the_secret_of_a_database_role_belongs_to_cloud_native_pg() {
    for password in [json!({"passwordSecret": {"name": "db"}}), json!({"password": {"secret": "db"}})] {
        let mut role = json!({"spec": password});
        role["spec"]["cluster"] = json!({"name": "pg"});
        let owner = Owner::of(&Secret::new("ns", "db"), &[], std::slice::from_ref(&role));
        assert_eq!(owner.cluster().map(|it| &*it.name), Some("pg"));
        assert!(Owner::of(&Secret::new("ns", "other"), &[], &[role]).cluster().is_none());
    }
}

#[test]
fn a_name_beside_the_host_is_the_database() {
    for prefix in ["POSTGRES_", "AUTHENTIK_POSTGRESQL__"] {
        let [host, name, password] = ["HOST", "NAME", "PASSWORD"].map(|it| format!("{prefix}{it}"));
        let container = env(&[(&host, "pg"), (&name, "orders"), (&password, "key:password")]);
        let application = application(&[("password", PASSWORD)], &[workload("Deployment", "web", container)]);
        let proposal = Proposal::new(&application, &flags("--user shop")).unwrap();
        assert_eq!(proposal.generator["spec"]["database"], "orders");
    }
}

#[test]
fn redis_with_sentinel_is_rejected() {
    let server = |port: u16| {
        let mut container = env(&[("REDIS_PASSWORD", "key:password")]);
        container["image"] = "redis:8".into();
        container["ports"] = json!([{"containerPort": port}]);
        workload("StatefulSet", &format!("redis-{port}"), container)
    };
    let application = application(&[("password", PASSWORD)], &[server(6379), server(26379)]);
    assert!(error(&application, "--engine redis --host redis").contains("Sentinel reads Secret db"));
}
