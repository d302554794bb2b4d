//! The `aws` provider and generators against moto, which checks signatures and IAM policies.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_providers::contract::{Found, Leftover, SourceSecret};
use coffer_sim::mocks::Response;
use coffer_sim::peers::Moto;

use super::*;
use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, push, push_ref, read};

/// One test, because moto is slow to start and its signature check is one switch for all clients.
#[tokio::test]
async fn aws_works_against_moto() {
    let moto = Moto::start();
    let mut world = World::default();
    world.environment.variables =
        moto.environment().into_iter().map(|(name, url)| (name.to_owned(), url)).collect();
    let mut aws = Aws { world, moto, key: ("any".to_owned(), "any".to_owned()) };
    // With its checks on, moto rejects the unsigned request of a web identity.
    aws.a_service_account_assumes_its_role().await;
    aws.addresses_have_the_prefix_the_region_and_the_account().await;
    aws.key = aws.moto.require_signatures();
    suite::run(&aws.world, &Secrets(&aws)).await;
    suite::run(&aws.world, &Parameters(&aws)).await;
    aws.secrets_are_read_by_version_and_property().await;
    aws.pushed_properties_are_merged().await;
    aws.a_write_undoes_no_other_that_came_after_its_read().await;
    aws.a_forced_deletion_spares_the_versions_of_a_moved_secret().await;
    aws.pushed_secrets_follow_their_metadata().await;
    aws.pushed_parameters_follow_their_metadata().await;
    aws.a_role_limits_access().await;
    aws.certificates_are_imported_once().await;
    aws.generators_return_credentials().await;
    aws.key.1 = "wrong".to_owned();
    assert_fails(
        read(&aws.open("SecretsManager", json!({})).await, "existing", "").await,
        "SignatureDoesNotMatch",
    );
}

struct Aws {
    world: World,
    moto: Moto,
    key: (String, String),
}

impl Aws {
    async fn a_service_account_assumes_its_role(&self) {
        let role = self.moto.create_role("pod", &["ssm:*"]);
        self.moto.write_parameter("irsa", "value");
        let account = self.world.service_account("app", &[("eks.amazonaws.com/role-arn", &role)], "token");
        let clients =
            self.open("ParameterStore", json!({"auth": {"jwt": {"serviceAccountRef": account}}})).await;
        assert_eq!(read(&clients, "irsa", "").await.unwrap(), "value");
        let address = Entry::new(&clients, "irsa", "").address().await.unwrap();
        assert_eq!(Some(address.account.as_str()), role.split(':').nth(4));
    }

    async fn addresses_have_the_prefix_the_region_and_the_account(&self) {
        let address = async |changes, key: &str| {
            Entry::new(&self.open("SecretsManager", changes).await, key, "").address().await.unwrap()
        };
        let role = |account| json!({"role": format!("arn:aws:iam::{account}:role/app")});
        let plain = address(json!({}), "team/db").await;
        assert_eq!(address(json!({"prefix": "team/"}), "db").await, plain);
        assert!(!address(json!({"region": "us-east-2"}), "team/db").await.overlaps(&plain));
        let first = address(role("111111111111"), "team/db").await;
        assert!(first.overlaps(&plain), "the key may belong to the role's account");
        assert!(!first.overlaps(&address(role("222222222222"), "team/db").await));
        let arn = "arn:aws:secretsmanager:eu-west-1:111111111111:secret:team/db-AbCdEf";
        assert_eq!(address(json!({}), arn).await, first);
        let parameters = self.open("ParameterStore", json!({})).await;
        let [name, arn] = ["/a/b", "arn:aws:ssm:eu-west-1:111111111111:parameter/a/b"]
            .map(|key| Entry::new(&parameters, key, ""));
        assert!(name.address().await.unwrap().overlaps(&arn.address().await.unwrap()));
    }

    async fn secrets_are_read_by_version_and_property(&self) {
        let clients = self.open("SecretsManager", json!({"prefix": "team/"})).await;
        Secrets(self).seed("team/db", b"old");
        let id = clients.reader.current_version("db").await.unwrap().unwrap();
        Secrets(self).seed("team/db", br#"{"a.b":"dotted","a":{"b": 1.50,"c":2},"none":null}"#);
        for version in ["AWSPREVIOUS", &format!("uuid/{id}")] {
            assert_eq!(read_version(&clients, "db", version).await.unwrap(), "old");
        }
        assert_eq!(read(&clients, "db", "a.b").await.unwrap(), "dotted");
        assert_eq!(read(&clients, "db", "a.c").await.unwrap(), "2");
        assert_fails(read(&clients, "db", "x").await, "key x does not exist in secret db");
        let map = clients.reader.get_secret_map(&remote_ref("db", "")).await.unwrap();
        assert_eq!(shown(&map), json!({"a.b": "dotted", "a": r#"{"b": 1.50,"c":2}"#, "none": ""}));
    }

    async fn pushed_properties_are_merged(&self) {
        let clients =
            self.open("SecretsManager", json!({"secretsManager": {"recoveryWindowInDays": 7}})).await;
        let (user, password) = (push_ref("merged", "user"), push_ref("merged", "password"));
        futures::try_join!(push(&clients, &user, b"u"), push(&clients, &password, b"p")).unwrap();
        assert_eq!(read(&clients, "merged", "").await.unwrap(), r#"{"user":"u","password":"p"}"#);
        assert_fails(push(&clients, &push_ref("kept", "user"), b"u").await, "requires a json secret");
        for _ in 0..2 {
            clients.writer.as_ref().unwrap().delete(&user).await.unwrap();
            assert_eq!(read(&clients, "merged", "").await.unwrap(), r#"{"password":"p"}"#);
        }
        for _ in 0..2 {
            clients.writer.as_ref().unwrap().delete(&password).await.unwrap();
        }
        assert_fails(read(&clients, "merged", "").await, "InvalidRequestException");
    }

    async fn a_write_undoes_no_other_that_came_after_its_read(&self) {
        let clients = self.open("SecretsManager", json!({})).await;
        let [ours, theirs] = ["ours", "theirs"].map(|property| push_ref("raced", property));
        let current = || self.call("secretsmanager.GetSecretValue", json!({"SecretId": "raced"}));
        push(&clients, &ours, b"1").await.unwrap();
        let first = current();
        push(&clients, &theirs, b"1").await.unwrap();
        // The second request of a push reads the value.
        self.world.network.inject(1..2, Ok(Response::new(200, first.to_string())));
        assert_fails(push(&clients, &ours, b"2").await, "another writer");
        assert_eq!(read(&clients, "raced", "").await.unwrap(), r#"{"ours":"1","theirs":"1"}"#);
        let rollback = json!({
            "SecretId": "raced", "VersionStage": "AWSCURRENT",
            "MoveToVersionId": first["VersionId"], "RemoveFromVersionId": current()["VersionId"],
        });
        self.call("secretsmanager.UpdateSecretVersionStage", rollback);
        // The next ID is now taken by the same value or by another. moto never takes the stage from `first` again.
        for value in ["1", "2"] {
            let before = current();
            push(&clients, &theirs, value.as_bytes()).await.unwrap();
            let (after, expected) = (current(), format!(r#"{{"ours":"1","theirs":"{value}"}}"#));
            assert_ne!(after["VersionId"], before["VersionId"]);
            assert_eq!(after["SecretBinary"], BASE64_STANDARD.encode(expected));
        }
    }

    async fn a_forced_deletion_spares_the_versions_of_a_moved_secret(&self) {
        let forced = json!({"secretsManager": {"forceDeleteWithoutRecovery": true}});
        let clients = self.open("SecretsManager", forced).await;
        for (name, is_rotated, moved, expected) in [
            ("forced/new", false, true, None),
            ("forced/moved", true, true, Some(Leftover::Irrecoverable)),
            ("forced/removed", true, false, None),
        ] {
            let entry = Entry::new(&clients, name, "");
            let mut receipt = entry.deliver(b"first").await.unwrap();
            if is_rotated {
                entry.deliver(b"second").await.unwrap();
            }
            receipt.moved = moved;
            assert_eq!(entry.writer.retract(&receipt).await, Ok(expected), "{name}");
            assert_eq!(read(&clients, name, "").await.is_ok(), expected.is_some(), "{name}");
        }
        let pair = ["a", "b"].map(|property| Entry::new(&clients, "forced/pair", property));
        for entry in &pair {
            entry.deliver(b"v").await.unwrap();
        }
        assert_eq!(pair[0].writer.keeps_last_of("forced/pair", &["a", "b"]).await, Ok(true));
        assert_eq!(pair[0].writer.keeps_last_of("forced/pair", &["a", "c"]).await, Ok(false));
    }

    async fn pushed_secrets_follow_their_metadata(&self) {
        let clients = self.open("SecretsManager", json!({})).await;
        let inspect =
            |action| self.call(&format!("secretsmanager.{action}"), json!({"SecretId": "app/full"}));
        let source =
            with(self.world.secret("policy", "json", r#"{"Statement":[]}"#), json!({"kind": "Secret"}));
        let first = json!({
            "secretPushFormat": "string", "tags": {"old": "1"}, "replicationLocations": ["us-east-2"],
            "resourcePolicy": {"policySourceRef": source},
        });
        push_secret(&clients, "app/full", &[("k", "<v>")], first.clone()).await.unwrap();
        let version = inspect("GetSecretValue");
        assert_eq!(version["SecretString"], r#"{"k":"<v>"}"#);
        assert_eq!(inspect("GetResourcePolicy")["ResourcePolicy"], r#"{"Statement":[]}"#);
        let second = json!({"tags": {"env": "prod"}, "replicationLocations": ["us-west-2"]});
        push_secret(&clients, "app/full", &[("k", "<v>")], second.clone()).await.unwrap();
        withdraw(&clients, "app/full", json!({"tags": {"managed-by": "x"}}), second.clone()).await;
        // Nothing has shown that the policy and the tag are ours.
        assert_eq!(inspect("GetResourcePolicy")["ResourcePolicy"], r#"{"Statement":[]}"#);
        assert_eq!(read_metadata(&clients, "app/full", "old").await.unwrap(), "1");
        withdraw(&clients, "app/full", first, second).await;
        assert_eq!(inspect("GetSecretValue")["VersionId"], version["VersionId"]);
        assert_eq!(inspect("GetResourcePolicy")["ResourcePolicy"], Json::Null);
        assert_eq!(inspect("DescribeSecret")["ReplicationStatus"][0]["Region"], "us-west-2");
        assert_found(&clients, "app/full", "app/").await;
        for (format, value, expected) in
            [("", "1", "SecretString"), ("binary", "1", "SecretBinary"), ("string", "1", "SecretString")]
        {
            push_secret(&clients, "app/full", &[("k", value)], json!({"secretPushFormat": format}))
                .await
                .unwrap();
            assert!(inspect("GetSecretValue")[expected].is_string(), "{format}");
        }
        for metadata in [json!({"description": "new", "kmsKeyId": "alias/new"}), json!({})] {
            push_secret(&clients, "app/full", &[("k", "1")], metadata).await.unwrap();
            let secret = inspect("DescribeSecret");
            assert_eq!([&secret["Description"], &secret["KmsKeyId"]], ["new", "alias/new"]);
        }
        push_secret(&clients, "app/gone", &[("k", "v")], json!({})).await.unwrap();
        self.call("secretsmanager.DeleteSecret", json!({"SecretId": "app/gone"}));
        assert_eq!(
            Entry::new(&clients, "app/gone", "").inspect(b"v").await,
            Ok(Found::Marked { equal: false })
        );
        let gone = Entry::new(&clients, "app/gone", "");
        assert_eq!(gone.writer.lacks_value(&gone.destination).await, Ok(true));
        push_secret(&clients, "app/gone", &[("k", "w")], json!({})).await.unwrap();
        assert_eq!(gone.writer.lacks_value(&gone.destination).await, Ok(false));
        assert_eq!(read(&clients, "app/gone", "k").await.unwrap(), "w");

        let forced = json!({"secretsManager": {"forceDeleteWithoutRecovery": true}});
        let forced = self.open("SecretsManager", forced).await;
        let (key, crt) = (Entry::new(&clients, "app/pair", "key"), Entry::new(&forced, "app/pair", "crt"));
        key.writer.retract(&key.deliver(b"1").await.unwrap()).await.unwrap();
        let invalid =
            Entry::new(&clients, "app/pair", "crt").with_metadata(json!({"secretPushFormat": "typo"}));
        assert!(invalid.deliver(b"2").await.is_err());
        assert_eq!(crt.inspect(b"2").await, Ok(Found::Absent));
        let receipt = crt.deliver(b"2").await.unwrap();
        assert_eq!(key.inspect(b"2").await, Ok(Found::Absent), "the deleted property has not returned");
        crt.writer.retract(&receipt).await.unwrap();
        let restored = self.call("secretsmanager.RestoreSecret", json!({"SecretId": "app/pair"}));
        assert_eq!(restored["Name"], "app/pair");
    }

    async fn pushed_parameters_follow_their_metadata(&self) {
        let clients = self.open("ParameterStore", json!({})).await;
        push_secret(&clients, "/app/full", &[("k", "<v>")], json!({"tags": {"old": "1"}})).await.unwrap();
        let created = self.call("AmazonSSM.GetParameter", json!({"Name": "/app/full"}));
        assert_eq!(created["Parameter"]["Type"], "SecureString");
        let second = json!({"tags": {"env": "prod"}, "encodeAsDecoded": true, "secretType": "SecureString"});
        push_secret(&clients, "/app/full", &[("k", "<v>")], second.clone()).await.unwrap();
        assert_eq!(read_metadata(&clients, "/app/full", "old").await.unwrap(), "1");
        withdraw(&clients, "/app/full", json!({"tags": {"old": "1"}}), second).await;
        assert_eq!(read_version(&clients, "/app/full", "1").await.unwrap(), r#"{"k":"PHY+"}"#);
        assert_eq!(
            self.call("AmazonSSM.GetParameter", json!({"Name": "/app/full"}))["Parameter"]["Type"],
            "SecureString"
        );
        assert_found(&clients, "/app/full", "/app").await;
        for metadata in [json!({"secretType": "String"}), json!({"secretType": "SecureString"})] {
            push_secret(&clients, "/app/same", &[("k", "v")], metadata).await.unwrap();
        }
        let hardened = json!({"secretType": "SecureString", "kmsKeyID": "alias/own"});
        for (value, metadata) in [("w", hardened), ("x", json!({}))] {
            push_secret(&clients, "/app/same", &[("k", value)], metadata).await.unwrap();
        }
        let filter = json!({"ParameterFilters": [{"Key": "Name", "Values": ["/app/same"]}]});
        assert_eq!(self.call("AmazonSSM.DescribeParameters", filter)["Parameters"][0]["KeyId"], "alias/own");
        let same = self.call("AmazonSSM.GetParameter", json!({"Name": "/app/same"}));
        assert_eq!(same["Parameter"]["Type"], "SecureString");
        push(&clients, &push_ref("/app/full", ""), b"without metadata").await.unwrap();
        assert_eq!(read_metadata(&clients, "/app/full", "env").await.unwrap(), "prod");
        assert_fails(push(&clients, &push_ref("binary", ""), b"\xff").await, "not valid UTF-8");
    }

    async fn a_role_limits_access(&self) {
        let hop = self.moto.unchecked(|moto| moto.create_role("hop", &["sts:*"]));
        let role = self
            .moto
            .unchecked(|moto| moto.create_role("lister", &["ssm:DescribeParameters", "ssm:GetParameter"]));
        let clients = self.open("ParameterStore", json!({"additionalRoles": [hop], "role": role})).await;
        assert_eq!(find(&clients, Some("irsa"), None, &[]).await.unwrap(), json!({"irsa": "value"}));
        assert_fails(push(&clients, &push_ref("new", ""), b"v").await, "AccessDenied");
    }

    async fn certificates_are_imported_once(&self) {
        let (key, remote) = (&SigningKey::shared().private_pem, push_ref("site", ""));
        let listed =
            || self.call("CertificateManager.ListCertificates", json!({}))["CertificateSummaryList"].clone();
        for (certificate, tag) in [(&*CERTIFICATE, "old"), (&new_certificate(), "new")] {
            let clients = self.open("CertificateManager", json!({})).await;
            push_secret(
                &clients,
                "site",
                &[("tls.crt", certificate), ("tls.key", key)],
                json!({"tags": {tag: "1"}}),
            )
            .await
            .unwrap();
            let all = listed();
            assert_eq!(all.as_array().unwrap().len(), 1);
            let arn = json!({"CertificateArn": all[0]["CertificateArn"]});
            assert_eq!(self.call("CertificateManager.GetCertificate", arn)["Certificate"], *certificate);
        }
        let clients = self.open("CertificateManager", json!({})).await;
        let arn = json!({"CertificateArn": listed()[0]["CertificateArn"]});
        let has = |tag: &str| {
            let tags = self.call("CertificateManager.ListTagsForCertificate", arn.clone());
            tags["Tags"].as_array().unwrap().iter().any(|it| it["Key"] == tag)
        };
        self.call(
            "CertificateManager.AddTagsToCertificate",
            with(
                arn.clone(),
                json!({"Tags": [{"Key": "old", "Value": "1"}, {"Key": "theirs", "Value": "1"}]}),
            ),
        );
        withdraw(&clients, "site", json!({"tags": {"old": "1"}}), json!({"tags": {"new": "1"}})).await;
        assert_eq!(["old", "new", "theirs"].map(has), [false, true, true]);
        // Unlike AWS, moto drops the tags of a certificate on a second import. A new tag restores them.
        let mut entry = Entry::new(&self.open("CertificateManager", json!({})).await, "site", "")
            .with_metadata(json!({"tags": {"newest": "1"}}));
        entry.destination.secret_key.clear();
        let pair = [("tls.crt", &*CERTIFICATE), ("tls.key", key)];
        let data = pair.map(|(name, value)| (name.to_owned(), value.clone().into())).into();
        let secret = SourceSecret { data, ..SourceSecret::default() };
        let (writer, push) = (&entry.writer, entry.push(&secret));
        let [certificate, private_key] = pair.map(|(_, value)| BASE64_STANDARD.encode(value));
        let foreign = json!({"Certificate": certificate, "PrivateKey": private_key});
        let foreign = self.call("CertificateManager.ImportCertificate", foreign)["CertificateArn"].clone();
        assert_eq!(writer.inspect(&push).await, Ok(Found::Marked { equal: false }));
        let receipt = writer.deliver(&push).await.unwrap();
        // moto adds a root to every chain.
        let stored = self.call("CertificateManager.GetCertificate", json!({"CertificateArn": foreign}));
        let chain = format!("{}{}", *CERTIFICATE, stored["CertificateChain"].as_str().unwrap());
        let mut with_root = secret.clone();
        with_root.data.insert("tls.crt".to_owned(), chain.into());
        assert_eq!(writer.inspect(&entry.push(&with_root)).await, Ok(Found::Marked { equal: true }));
        assert_eq!(writer.exists(&remote).await, Ok(true));
        writer.retract(&receipt).await.unwrap();
        assert_eq!(writer.inspect(&push).await, Ok(Found::Absent));
        assert_eq!([&listed()[0]["CertificateArn"], &listed()[1]], [&foreign, &Json::Null]);
    }

    async fn generators_return_credentials(&self) {
        let spec = with(self.spec(""), json!({"requestParameters": {"sessionDuration": 900}}));
        let login = generate(&self.world, "ECRAuthorizationToken", &spec).await.unwrap();
        let expected = json!({
            "username": "AWS", "password": "123456789012-auth-token", "expires_at": "1420070400",
            "proxy_endpoint": "https://123456789012.dkr.ecr.eu-west-1.amazonaws.com",
        });
        assert_eq!(login, expected);
        let session = generate(&self.world, "STSSessionToken", &spec).await.unwrap();
        let keys: Vec<_> = session.as_object().unwrap().keys().collect();
        assert_eq!(keys, ["access_key_id", "expiration", "secret_access_key", "session_token"]);
        let expiry: i64 = session["expiration"].as_str().unwrap().parse().unwrap();
        assert!(expiry <= self.world.context().clock().now().as_second() + 900);

        let role = self.moto.unchecked(|moto| moto.create_role("session", &["ssm:*"]));
        let session =
            generate(&self.world, "STSSessionToken", &with(spec, json!({"role": role}))).await.unwrap();
        let reference = |key: &str| self.world.secret("session", key, session[key].as_str().unwrap());
        let key = json!({
            "accessKeyIDSecretRef": reference("access_key_id"),
            "secretAccessKeySecretRef": reference("secret_access_key"),
            "sessionTokenSecretRef": reference("session_token"),
        });
        let as_role = json!({"auth": {"secretRef": key}});
        let permitted = read(&self.open("ParameterStore", as_role.clone()).await, "missing", "").await;
        assert_eq!(permitted, Err(ProviderError::not_found()));
        assert_fails(read(&self.open("SecretsManager", as_role).await, "missing", "").await, "AccessDenied");
    }

    fn spec(&self, service: &str) -> Json {
        aws_spec(&self.world, service, &self.key.0, &self.key.1)
    }

    async fn open(&self, service: &str, changes: Json) -> Clients {
        self.world.open("aws", &with(self.spec(service), changes)).await.unwrap()
    }

    fn call(&self, target: &str, input: Json) -> Json {
        serde_json::from_str(&self.moto.unchecked(|moto| moto.call(target, &input)).body).unwrap()
    }
}

async fn withdraw(clients: &Clients, key: &str, earlier: Json, now: Json) {
    let [earlier, now] = [earlier, now].map(|spec| Entry::new(clients, key, "").with_metadata(spec));
    now.writer.withdraw_settings(&earlier.destination, &now.destination).await.unwrap();
}

async fn assert_found(clients: &Clients, key: &str, path: &str) {
    assert_eq!(
        read_metadata(clients, key, "").await.unwrap(),
        r#"{"env":"prod","managed-by":"external-secrets"}"#
    );
    let expected = Ok(json!({key: r#"{"k":"<v>"}"#}));
    assert_eq!(find(clients, None, None, &[("env", "prod")]).await, expected);
    assert_eq!(find(clients, Some(".*"), Some(path), &[]).await, expected);
    assert_fails(find(clients, None, Some(path), &[]).await, "unexpected find operator");
}

const FEATURES: &[Feature] = {
    use Feature::*;
    &[Binary, Read, Absent, Find, Push, Exists, Delete, Ownership]
};

struct Secrets<'a>(&'a Aws);

impl Subject for Secrets<'_> {
    fn key(&self) -> &'static str {
        "aws"
    }

    fn features(&self) -> &'static [Feature] {
        FEATURES
    }

    fn spec(&self) -> Json {
        self.0.spec("SecretsManager")
    }

    fn seed(&self, name: &str, value: &[u8]) {
        match std::str::from_utf8(value) {
            Ok(text) => self.0.moto.unchecked(|moto| moto.write_secret(name, text)),
            Err(_) => drop(self.0.call(
                "secretsmanager.CreateSecret",
                json!({"Name": name, "SecretBinary": BASE64_STANDARD.encode(value)}),
            )),
        }
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        let secret = self.0.call("secretsmanager.GetSecretValue", json!({"SecretId": name}));
        secret["SecretString"]
            .as_str()
            .map(Into::into)
            .or_else(|| BASE64_STANDARD.decode(secret["SecretBinary"].as_str()?).ok())
    }
}

struct Parameters<'a>(&'a Aws);

impl Subject for Parameters<'_> {
    fn key(&self) -> &'static str {
        "aws"
    }

    /// All but binary values.
    fn features(&self) -> &'static [Feature] {
        &FEATURES[1..]
    }

    fn spec(&self) -> Json {
        self.0.spec("ParameterStore")
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.0.moto.unchecked(|moto| moto.write_parameter(name, std::str::from_utf8(value).unwrap()));
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        let output = self.0.call("AmazonSSM.GetParameter", json!({"Name": name, "WithDecryption": true}));
        output["Parameter"]["Value"].as_str().map(Into::into)
    }
}
