//! moto, an emulator of AWS that serves all APIs on one port.

use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Answer, Process, free_port, program, request};

const JSON: (&str, &str) = ("Content-Type", "application/x-amz-json-1.1");
const FORM: (&str, &str) = ("Content-Type", "application/x-www-form-urlencoded");

/// A running moto. It accepts any access key until [`Moto::require_signatures`] is called.
pub struct Moto {
    _process: Process,
    _directory: TempDir,
    url: String,
}

impl Moto {
    /// The region that this type's methods use.
    pub const REGION: &'static str = "eu-west-1";

    /// Starts the server and waits until it responds.
    ///
    /// # Panics
    /// When it is not installed or does not start.
    pub fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let port = free_port().to_string();
        let url = format!("http://127.0.0.1:{port}");
        let mut command = Command::new(program("moto"));
        command.env_clear().env("HOME", directory.path()).env("AWS_EC2_METADATA_DISABLED", "true").args([
            "-H",
            "127.0.0.1",
            "-p",
            &port,
        ]);
        let mut process = Process::start("moto", &mut command, directory.path());
        // moto loads a service at its first request, which can outlast a request's timeout.
        for (service, target) in
            [("secretsmanager", "secretsmanager.ListSecrets"), ("ssm", "AmazonSSM.DescribeParameters")]
        {
            process.wait_until(|| send(&url, service, &[("X-Amz-Target", target), JSON], "{}").is_some());
        }
        process.wait_until(|| send(&url, "iam", &[FORM], "Version=2010-05-08&Action=ListUsers").is_some());
        Self { _process: process, _directory: directory, url }
    }

    /// The server's address.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Environment variables that send an operator's AWS requests here and turn off instance metadata.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        let endpoints = [
            "AWS_ENDPOINT_URL",
            "AWS_SECRETSMANAGER_ENDPOINT",
            "AWS_SSM_ENDPOINT",
            "AWS_STS_ENDPOINT",
            "AWS_ACM_ENDPOINT",
            "AWS_RESOURCE_GROUPS_TAGGING_API_ENDPOINT",
            "AWS_ECR_ENDPOINT",
            "AWS_ECR_PUBLIC_ENDPOINT",
        ];
        let mut variables = endpoints.map(|name| (name, self.url.clone())).to_vec();
        variables.push(("AWS_EC2_METADATA_DISABLED", "true".to_owned()));
        variables
    }

    /// Creates a secret in Secrets Manager, or adds a version.
    ///
    /// # Panics
    /// When the server rejects it.
    pub fn write_secret(&self, name: &str, value: &str) {
        if self.call("secretsmanager.CreateSecret", &json!({"Name": name, "SecretString": value})).status
            != 200
        {
            let version = json!({"SecretId": name, "SecretString": value});
            accepted(self.call("secretsmanager.PutSecretValue", &version));
        }
    }

    /// Creates a parameter in Parameter Store, or adds a version.
    ///
    /// # Panics
    /// When the server rejects it.
    pub fn write_parameter(&self, name: &str, value: &str) {
        let parameter = json!({"Name": name, "Value": value, "Type": "SecureString", "Overwrite": true});
        accepted(self.call("AmazonSSM.PutParameter", &parameter));
    }

    /// Calls a JSON API without a valid signature. `target` is the `X-Amz-Target` header.
    ///
    /// # Panics
    /// When the server does not respond.
    pub fn call(&self, target: &str, input: &Value) -> Answer {
        let service = match target.split('.').next().unwrap_or_default() {
            "AmazonSSM" => "ssm",
            "CertificateManager" => "acm",
            other => other,
        };
        let headers = [("X-Amz-Target", target), JSON];
        self.post(service, &headers, &input.to_string())
    }

    /// Creates a role that may call `actions`, such as `ssm:*`, and returns its ARN.
    ///
    /// # Panics
    /// When the server rejects it.
    pub fn create_role(&self, name: &str, actions: &[&str]) -> String {
        let trust = json!({"Version": "2012-10-17", "Statement": [
            {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "sts:AssumeRole"},
        ]});
        let role = self.iam(&format!("CreateRole&RoleName={name}&AssumeRolePolicyDocument={trust}"));
        self.iam(&format!(
            "PutRolePolicy&RoleName={name}&PolicyName=test&PolicyDocument={}",
            policy(actions)
        ));
        element(&role, "Arn")
    }

    /// Creates an administrator, turns on the checks of signatures and policies, and returns the
    /// administrator's access key ID and secret key. Other methods then need [`Moto::unchecked`].
    ///
    /// # Panics
    /// When called twice.
    pub fn require_signatures(&self) -> (String, String) {
        self.iam("CreateUser&UserName=admin");
        self.iam(&format!("PutUserPolicy&UserName=admin&PolicyName=all&PolicyDocument={}", policy(&["*"])));
        let key = self.iam("CreateAccessKey&UserName=admin");
        self.allow_unsigned("0");
        (element(&key, "AccessKeyId"), element(&key, "SecretAccessKey"))
    }

    /// Runs `setup` with the checks off, then turns them on.
    pub fn unchecked<T>(&self, setup: impl FnOnce(&Self) -> T) -> T {
        self.allow_unsigned("inf");
        let result = setup(self);
        self.allow_unsigned("0");
        result
    }

    fn allow_unsigned(&self, requests: &str) {
        let headers = [("Content-Type", "text/plain")];
        accepted(
            request(&self.url, "POST", "/moto-api/reset-auth", &headers, requests).expect("moto responds"),
        );
    }

    fn iam(&self, action: &str) -> String {
        let headers = [FORM];
        accepted(self.post("iam", &headers, &format!("Version=2010-05-08&Action={action}")))
    }

    fn post(&self, service: &str, headers: &[(&str, &str)], body: &str) -> Answer {
        send(&self.url, service, headers, body).expect("moto responds")
    }
}

fn send(url: &str, service: &str, headers: &[(&str, &str)], body: &str) -> Option<Answer> {
    // moto selects the service and the region by the credential scope.
    let scope = format!("setup/20260101/{}/{service}/aws4_request", Moto::REGION);
    let authorization = format!("AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders=host, Signature=0");
    let headers = [headers, &[("Authorization", &authorization)]].concat();
    request(url, "POST", "/", &headers, body)
}

fn policy(actions: &[&str]) -> Value {
    json!({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": actions, "Resource": "*"}]})
}

fn accepted(answer: Answer) -> String {
    assert_eq!(answer.status, 200, "{}", answer.body);
    answer.body
}

fn element(xml: &str, name: &str) -> String {
    let (_, rest) = xml.split_once(&format!("<{name}>")).expect("the element is in the response");
    rest.split('<').next().unwrap_or_default().to_owned()
}
