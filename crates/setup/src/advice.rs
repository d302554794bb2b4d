//! The text for standard error: what the manifests do, and what a person has to do first. Pure.

use std::collections::BTreeSet;

use coffer_model::annotations::login::IGNORED_SECRETS;
use coffer_model::annotations::rotation::ACKNOWLEDGED_HOLDERS;
use coffer_resolver::managed::LAST_APPLIED;
use coffer_trace::Searchable;
use coffer_types::terminal::{printable, quote};
use serde_json::json;

use crate::administrator::Administrator;
use crate::application::Application;
use crate::choices::TlsMode;
use crate::engine::Engine;
use crate::findings::{DatabaseServer, Findings};
use crate::generator::{account_name, authority};
use crate::login::Login;
use crate::method::Method;
use crate::owner::{self, Owner};
use crate::plan::{Part, Plan};
use crate::proposal::{Credential, Destination, Edit, GRACE, INTERVAL, PREFIX, Proposal};
use crate::statements::{administrator_statements, ending_statement};
use crate::templates::NAME_KEY;

/// How many other holders the advice names.
const MAX_HOLDERS: usize = 10;

/// The facts about the cluster that `coffer setup` needs only for its advice. They are read after the manifests have
/// been built.
#[derive(Default)]
pub struct Surroundings {
    pub has_admin_secret: bool,
    /// Whether it is certain that no running operator rotates in the namespace.
    pub lacks_operator: bool,
    /// Whether the operator isolates the namespace, or may.
    pub is_isolated: bool,
    /// The copies of the Secret's values and the other objects that refer to it, as far as the operator sees them.
    pub other_holders: Vec<String>,
    /// The holders that isolation hides from the operator.
    pub not_awaited: Vec<String>,
    /// Whether the namespace is isolated, and a search of all namespaces has found no such holder.
    pub has_no_hidden_copy: bool,
    /// The first workload that could not restart for a new password now, with the reason.
    pub unrestartable: Option<String>,
    /// What could not be checked, each with its cause.
    pub not_checked: Vec<String>,
    /// The flags that make a suggested command select the same cluster, each preceded by a space.
    pub connection_flags: String,
}

/// The advice for one credential. The first three fields are those of its main Secret.
pub struct Advice<'a> {
    application: &'a Application,
    proposal: &'a Proposal,
    findings: &'a Findings,
    plan: &'a Plan,
    surroundings: &'a Surroundings,
}

/// One bullet of the advice: a sentence, and the indented lines below it.
type Item = Vec<String>;

impl<'a> Advice<'a> {
    pub fn new(plan: &'a Plan, surroundings: &'a Surroundings) -> Self {
        let Part { application, proposal, findings } = &plan.parts[0];
        Self { application, proposal, findings, plan, surroundings }
    }

    pub fn text(&self) -> String {
        let mut paragraphs = vec![self.price(), self.summary()];
        paragraphs.push(section("These workloads have to change first:", self.problems()));
        let remaining = self.plan.remaining.iter().map(|it| vec![it.clone()]).collect();
        paragraphs.push(section("These have the password too, and get no new one:", remaining));
        paragraphs.push(section("Before you apply the manifests:", self.preparations()));
        paragraphs.push(section("Also note:", self.remarks()));
        paragraphs.push(self.afterwards());

        // Names from the cluster must not control the terminal.
        let joined = |lines: &Vec<String>| Vec::from_iter(lines.iter().map(|it| printable(it))).join("\n");
        Vec::from_iter(paragraphs.iter().filter(|it| !it.is_empty()).map(joined)).join("\n\n")
    }

    /// Whether the rotation would end the present credential under a holder that the operator cannot see, or has to
    /// wait until a person has dealt with it.
    pub fn has_loss(&self) -> bool {
        !self.surroundings.not_awaited.is_empty() && self.proposal.method() != Some(Method::Role)
    }

    /// What a person has to do about the holders that cannot restart, or that isolation hides from the operator.
    fn obstacles(&self) -> Vec<Item> {
        let Surroundings { is_isolated, not_awaited, has_no_hidden_copy, .. } = self.surroundings;
        let waits_for = |why: &String| vec![format!("The rotation waits for as long as {why}.")];
        let mut items = Vec::from_iter(self.surroundings.unrestartable.iter().map(waits_for));
        if !not_awaited.is_empty() {
            let remedy = match self.has_loss() {
                true => {
                    "They would lose their login, so make each a declared copy, or give it a login of its own."
                }
                false => "Update them before you end the present password.",
            };
            items.push(vec![format!(
                "The operator isolates this namespace, and so does not wait for these holders: {}. {remedy}",
                named(not_awaited)
            )]);
        }
        let waits = |searchable| {
            searchable == Searchable::Nowhere || searchable != Searchable::Always && !has_no_hidden_copy
        };
        if let Some((login, _)) = self.proposal.ended_login().filter(|(_, it)| *is_isolated && waits(*it)) {
            let acknowledgement =
                quote(&format!("{ACKNOWLEDGED_HOLDERS}=Key/{}", login.password_key)).to_string();
            items.push(vec![
                "The password is too short for the operator to find its copies, so it stays valid until you confirm that \
                 no other namespace has one:"
                    .to_owned(),
                self.kubectl(&format!("annotate secret {} {acknowledgement}", quote(self.target()))),
            ]);
        }
        items
    }

    fn login(&self) -> Option<(&Login, Method)> {
        if let Credential::Login(login, method) = &self.proposal.credential {
            Some((login, *method))
        } else {
            None
        }
    }

    /// What the method costs, if it is not that of two logins.
    fn price(&self) -> Vec<String> {
        let Some((login, method)) = self.login() else { return Vec::new() };
        let user = account_name(login);
        let outage = "Logins with the old password fail from then until the pods have restarted, which they all do at once.".to_owned();
        let mut lines = match method {
            Method::Role => return Vec::new(),
            Method::SecondPassword if self.proposal.recognizes_password(self.application) => vec![
                format!("The account {user} keeps its name and its grants, but Coffer will revoke its present password."),
                format!("It cannot see who still logs in with an old password, so each stays valid for at least {GRACE}."),
            ],
            Method::SecondPassword => vec![
                format!("The account {user} keeps its name and its grants."),
                "Coffer will not recognize the present password, so it stays valid and blocks the second rotation. \
                 coffer rotate then names the command that revokes it.".to_owned(),
            ],
            Method::InPlace if self.findings.following.is_empty() => {
                vec![format!("The account {user} keeps its name, and each rotation replaces its only password.")]
            }
            Method::InPlace => vec![format!("The account {user} keeps its name, and each rotation replaces its only password."), outage],
            Method::ServerReadsSecret => {
                let change = "Each rotation writes a new password into the Secret, from which the server takes it.".to_owned();
                [change, outage].into_iter().chain(self.findings.server_restarts.iter().cloned()).collect()
            }
        };
        if self.proposal.admin_secret.is_some() {
            lines.push(
                "If programs outside this namespace share the account, use --role, which leaves it alone."
                    .to_owned(),
            );
        }
        lines
    }

    fn summary(&self) -> Vec<String> {
        let templates = &self.proposal.templates;
        let secret = self.application.name();
        let mut lines = vec![match &self.proposal.credential {
            Credential::AccessKey(key) => {
                format!(
                    "Secret {secret} has an access key of {}, which Coffer will revoke once nobody holds it.",
                    key.user
                )
            }
            Credential::Login(Login { engine: Engine::Redis, host, port, .. }, _) => {
                format!("Secret {secret} has the password of the Redis server {host}:{port}.")
            }
            Credential::Login(Login { user, database, host, port, .. }, _) => {
                format!(
                    "Secret {secret} has the login of {user} for the database {database} on {host}:{port}."
                )
            }
        }];
        if let Some((Login { user, .. }, Method::Role)) = self.login() {
            lines.push(format!("The logins {user}_a and {user}_b will take turns in its place."));
        }

        let changed = Vec::from_iter(templates.by_key.keys().map(String::as_str));
        lines.push(format!("Keys that each rotation writes: {}", changed.join(", ")));
        let kept = self.kept_keys();
        if !kept.is_empty() {
            lines.push(format!("Keys that stay as they are: {}", kept.join(", ")));
        }
        if !self.findings.following.is_empty() {
            lines.push(format!("Workloads that get each new login: {}", self.findings.following.join(", ")));
        }
        lines.extend(self.other_places());
        lines
    }

    fn problems(&self) -> Vec<Item> {
        let secret = self.target();
        let mut items =
            Vec::from_iter(self.findings.failing.iter().map(|it| vec![it.to_string(), it.remedy()]));

        if let Some((login, _)) = self.login().filter(|_| !items.is_empty()) {
            if self.proposal.templates.adds_name
                && !matches!(self.proposal.destination, Destination::Beside(_))
            {
                let patch = json!({"stringData": {NAME_KEY: login.user}}).to_string();
                items.push(vec![
                    format!("Secret {secret} has no key with the user name yet, so add one for them:"),
                    self.kubectl(&format!("patch secret {} -p {}", quote(secret), quote(&patch))),
                ]);
            }
            if login.engine == Engine::Postgresql && !matches!(self.application.owner, Owner::Controller(_)) {
                items.push(vec!["Or add --in-place, which keeps the user name. Logins then fail until the pods have restarted.".to_owned()]);
            }
        }
        items.extend(self.findings.stranded.iter().map(|pod| {
            vec![format!("{pod} belongs to no workload, so nothing would restart it with the new password. Run it in a Deployment.")]
        }));
        items.extend(self.findings.servers.iter().map(|it| self.server_problem(it)));
        for Part { application, findings, .. } in &self.plan.parts[1..] {
            let namespace = application.namespace();
            items.extend(
                findings.problems().into_iter().map(|it| vec![format!("In namespace {namespace}, {it}.")]),
            );
        }
        items
    }

    fn server_problem(&self, server: &DatabaseServer) -> Item {
        let DatabaseServer { workload, clients, ignored_secrets } = server;
        let problem =
            format!("{workload} runs the database and reads the password, so each rotation would restart it");
        if !clients.is_empty() {
            return vec![
                format!("{problem}."),
                format!("Its other containers may log in with that password: {}", clients.join(", ")),
                "Give them an account of their own, and run this command again.".to_owned(),
            ];
        }

        let annotate = ignoring_arguments(workload, ignored_secrets.as_deref(), self.target());
        vec![format!("{problem}:"), self.kubectl(&annotate)]
    }

    /// Lists what the user has to do before applying the manifests that `coffer setup` proposes. Each item is a
    /// sentence, followed by its commands.
    fn preparations(&self) -> Vec<Item> {
        let mut items = self.administrator();
        items.extend(self.obstacles());
        if let Some((login, _)) = self.login().filter(|_| self.application.administered.is_empty())
            && let Some(("ConfigMap", name)) = login.tls.and_then(|mode| authority(self.application, mode))
            && !self.is_shared()
        {
            let create = format!("create configmap {} --from-file=ca.crt=...", quote(&name));
            items.push(vec!["Store the certificate of the server's CA:".to_owned(), self.kubectl(&create)]);
        }
        let namespaces = self.plan.parts.iter().map(|it| it.application.namespace());
        let shared =
            self.plan.administrators.iter().filter(|it| it.is_shared).map(|it| it.namespace.as_str());
        let others =
            BTreeSet::from_iter(namespaces.chain(shared).filter(|it| *it != self.application.namespace()));
        if !others.is_empty() {
            let names = Vec::from_iter(others).join(", ");
            items.push(vec![format!("Let the operator rotate in these namespaces too: {names}")]);
        }
        if self.surroundings.lacks_operator {
            items.push(vec![format!(
                "No running operator rotates in namespace {}. Add it to --rotation-namespaces (rotations.namespaces \
                 in the chart).",
                self.application.namespace()
            )]);
        }

        // The rest depends on where the new login goes.
        let secret = self.application.name();
        match &self.proposal.destination {
            Destination::Copy(name) => {
                let (cause, removal) = match &self.application.owner {
                    Owner::Tool(tool) => (
                        format!("{tool} writes it, and would put the old password back"),
                        format!(
                            "Point the chart at Secret {name}, so that {tool} no longer deploys Secret {secret}."
                        ),
                    ),
                    _ => (
                        "it is immutable".to_owned(),
                        format!("Point the workloads at Secret {name}, and remove Secret {secret}."),
                    ),
                };
                items.push(vec![
                    format!("Secret {secret} cannot be rotated, because {cause}. Copy it to Secret {name}:"),
                    self.copy_command("type, data", name),
                ]);
                items.push(vec![format!("{removal} A rotation waits for it as for any copy.")]);
                let names =
                    self.application.administered.iter().filter_map(|it| it["metadata"]["name"].as_str());
                items.extend(
                    names.map(|it| vec![format!("Set adminSecretRef.name of DatabaseLogin {it} to {name}.")]),
                );
            }
            Destination::Beside(name) => {
                let writer = match &self.application.owner {
                    Owner::Controller(name) => name.as_str(),
                    _ => "CloudNativePG",
                };
                let mut item = vec![format!(
                    "Secret {secret} belongs to {writer}. Do not change or delete it: the new values go into Secret {name}."
                )];
                let kept = self.kept_keys();
                if !kept.is_empty() {
                    item.push("Copy its other keys there:".to_owned());
                    let keys = Vec::from_iter(kept.iter().map(|key| format!("\"{key}\""))).join(", ");
                    item.push(self.copy_command(&format!("data: (.data | {{{keys}}})"), name));
                }
                items.push(item);
            }
            Destination::Merged if self.application.secret.annotation(LAST_APPLIED).is_some() => {
                items.push(vec![format!(
                    "Stop applying the manifest of Secret {secret}, which would put the old password back."
                )]);
            }
            Destination::Merged
                if let Some(tool) = owner::tool(&self.application.secret.metadata)
                    .filter(|_| self.application.secret.metadata.owner_references.is_none()) =>
            {
                items.push(vec![format!(
                    "Have {tool} leave Secret {secret} alone, or it would put the old password back."
                )]);
            }
            Destination::Edited(Edit { tool: Some(tool), .. }) => items.push(vec![format!(
                "{tool} applies ExternalSecret {}, so make this edit in its source.",
                self.proposal.name()
            )]),
            Destination::Merged | Destination::Edited(_) => {}
        }
        items
    }

    /// The steps that give Coffer an account which can make the changes, or that keep a way back to its own.
    fn administrator(&self) -> Vec<Item> {
        let Some(admin_secret) = &self.proposal.admin_secret else {
            let second_way = format!(
                "Secret {} will have the only password of this account, and a restore of etcd would bring back an ended one. \
                 Keep a second administrator, or copy the Secret to a store with a PushSecret.",
                self.target()
            );
            // A Redis server takes any password from the Secret when it starts.
            let is_redis = self.login().is_some_and(|(it, _)| it.engine == Engine::Redis);
            return Vec::from_iter((self.proposal.changes_itself() && !is_redis).then(|| vec![second_way]));
        };

        let (account, values, home) = match (&self.proposal.credential, self.plan.administrators.first()) {
            (Credential::AccessKey(key), _) => (
                vec![
                    format!("Unless it exists, create a user with an access key and these permissions on the user {}:", key.user),
                    "iam:ListAccessKeys iam:CreateAccessKey iam:UpdateAccessKey iam:DeleteAccessKey iam:GetAccessKeyLastUsed".to_owned(),
                ],
                "--from-literal=id=... --from-literal=secret=...".to_owned(),
                self.application.namespace(),
            ),
            (Credential::Login(..), Some(Administrator { engine, account, namespace, .. })) => {
                let grants = self.plan.administrators.iter().flat_map(|it| it.grants.iter().cloned()).collect();
                let heading = "Unless it exists, create the account with which Coffer manages the logins:".to_owned();
                (
                    [vec![heading], administrator_statements(*engine, account, &grants)].concat(),
                    format!("--from-literal=username={account} --from-literal=password=..."),
                    namespace.as_str(),
                )
            }
            (Credential::Login(..), None) => return Vec::new(),
        };
        let flags = &self.surroundings.connection_flags;
        let create = format!(
            "kubectl{flags} -n {} create secret generic {} {values}",
            quote(home),
            quote(admin_secret)
        );
        let annotation = self.plan.administrators.first().and_then(Administrator::annotation);
        let annotate = annotation.map(|it| format!("kubectl{flags} -n {} {it}", quote(home)));
        let store = ["Store that login:".to_owned(), create].into_iter().chain(annotate).collect();
        [account].into_iter().chain((!self.surroundings.has_admin_secret).then_some(store)).collect()
    }

    /// What the other places of the credential get.
    fn other_places(&self) -> Vec<String> {
        let describe = |Part { application, proposal, .. }: &Part| {
            let how = if proposal.has_generator() { "gets logins of its own" } else { "follows as a copy" };
            format!("Secret {}/{} has the login too, and {how}.", application.namespace(), application.name())
        };
        self.plan.parts[1..].iter().map(describe).collect()
    }

    /// The command that creates the Secret `name` with these `fields` of the present one, in jq's syntax.
    fn copy_command(&self, fields: &str, name: &str) -> String {
        let filter = format!("{{apiVersion, kind, {fields}, metadata: {{name: \"{name}\"}}}}");
        let get = self.kubectl(&format!("get secret {} -o json", quote(self.application.name())));
        format!("{get} | jq {} | {}", quote(&filter), self.kubectl("create -f -"))
    }

    fn kept_keys(&self) -> Vec<&str> {
        self.application
            .keys()
            .into_iter()
            .filter(|it| !self.proposal.templates.by_key.contains_key(*it))
            .collect()
    }

    fn remarks(&self) -> Vec<Item> {
        let templates = &self.proposal.templates;
        let mut remarks = Vec::new();
        match &self.proposal.credential {
            Credential::Login(login, _) => {
                let is_verified = login.engine != Engine::Redis
                    && authority(self.application, TlsMode::VerifyFull).is_none();
                if login.tls.is_none() && is_verified {
                    remarks.push(
                        "Coffer will verify the server's certificate. For a private CA, add tls.caProvider to the \
                         DatabaseLogin; for a server without TLS, add --tls-mode disable."
                            .to_owned(),
                    );
                }
                if self.proposal.admin_secret.is_some()
                    && !self.is_shared()
                    && self.proposal.method() != Some(Method::InPlace)
                {
                    remarks.push(
                        "This namespace can read the administrator's Secret. With --server HOST, only the operator's can."
                            .to_owned(),
                    );
                }
                if ["localhost", "127.0.0.1"].contains(&login.host.as_str()) {
                    remarks.push(format!(
                        "An operator in a pod cannot reach {}; give it another --host.",
                        login.host
                    ));
                }
            }
            Credential::AccessKey(key) => remarks.push(match &key.endpoint {
                Some(url) => format!(
                    "The store at {url} must have the IAM API, which MinIO and Google Cloud Storage lack."
                ),
                None => "The key is taken for one of AWS. For another store, add endpoint to the AccessKey."
                    .to_owned(),
            }),
        }
        for key in &templates.others_with_password {
            remarks.push(format!(
                "The key {key} has the same password, but seems to be for another login, so it stays. If it is for \
                 this one, add it to the template of the ExternalSecret."
            ));
        }
        if let Destination::Edited(edit) = &self.proposal.destination {
            remarks.extend(edit_remarks(edit));
        }

        remarks.extend(self.workload_remarks());
        remarks.extend(self.surroundings.not_checked.iter().map(|it| format!("Not checked: {it}")));
        remarks.into_iter().map(|it| vec![it]).collect()
    }

    /// Describes how rotations would affect the workloads, and which other objects may hold the Secret's values.
    fn workload_remarks(&self) -> Vec<String> {
        let mut remarks = Vec::new();
        for job in &self.findings.failing_later {
            remarks
                .push(format!("{job}. It has finished, but would fail if it ran again, as at an upgrade."));
        }
        for workload in &self.findings.interrupted {
            remarks.push(format!(
                "Each rotation takes the only pod of {workload} down for its restart. To choose the time, set \
                 coffer.dev/restart-window on it."
            ));
        }

        if self.application.consumers.is_empty() && self.application.unlisted.is_none() {
            remarks
                .push(format!("No workload reads Secret {}, so none was checked.", self.application.name()));
        }
        if !self.surroundings.other_holders.is_empty() {
            let holders = named(&self.surroundings.other_holders);
            remarks.push(format!(
                "These may hold the Secret's values too: {holders}. A rotation waits for a copy, but not for Helm's \
                 record of a release; a rollback to that release brings the old password back."
            ));
        }

        if self.seems_superuser() && self.proposal.admin_secret.is_some() {
            remarks.push(
                "The application seems to log in as the server's superuser. Do not run the statements above for that \
                 user: give the application a user of its own first, and run setup again."
                    .to_owned(),
            );
        }
        remarks
    }

    fn afterwards(&self) -> Vec<String> {
        let name = self.proposal.name();
        let scope = self.scope();
        let mut lines = match &self.proposal.destination {
            Destination::Beside(target) => vec![
                format!(
                    "After applying them, wait for the first delivery, and then point the workloads at Secret {target}:"
                ),
                format!(
                    "    {}",
                    self.kubectl(&format!(
                        "wait --for=condition=Ready {}",
                        quote(&format!("externalsecret/{name}"))
                    ))
                ),
            ],
            _ => vec![
                "After applying them, follow the first rotation:".to_owned(),
                format!(
                    "    coffer rotate{scope} {} --status --after-generation 1 --wait",
                    quote(&format!("es/{name}"))
                ),
            ],
        };

        let Some((login @ Login { user, .. }, method)) = self.login() else { return lines };
        let setup = |secret: &str| format!("    coffer setup{scope} {}", quote(&format!("secret/{secret}")));
        match &self.application.owner {
            _ if method != Method::Role || self.seems_superuser() => {}
            _ if self.proposal.ended_login().is_some() => lines.push(format!(
                "The present password of {user} ends {GRACE} after its last holder has moved. Give programs outside the \
                 cluster another account first."
            )),
            Owner::CloudNativePg(_) => lines.extend([
                format!("The present password of {user} stays valid, because CloudNativePG keeps setting it. To rotate it too:"),
                format!("{} --in-place", setup(self.application.name())),
            ]),
            Owner::Controller(writer) if self.application.external_secret.is_none() => {
                lines.push(format!("The present password of {user} stays valid. End it only where {writer} would not set it again."));
            }
            _ => lines.extend([
                format!("The present password of {user} stays valid. Once nothing uses it, end it:"),
                format!("    {}", ending_statement(login.engine, user)),
            ]),
        }
        if let Some(admin_secret) = self.proposal.admin_secret.as_ref().filter(|_| !self.is_shared()) {
            lines.extend(["To rotate the administrator's password too:".to_owned(), setup(admin_secret)]);
        }
        lines
    }

    /// Whether the application's user has the name that the server's images give their superuser.
    fn seems_superuser(&self) -> bool {
        self.login().is_some_and(|(login, _)| ["postgres", "root"].contains(&login.user.as_str()))
    }

    fn target(&self) -> &str {
        self.proposal.destination.target(self.application)
    }

    fn kubectl(&self, arguments: &str) -> String {
        format!("kubectl{} {arguments}", self.scope())
    }

    /// The flags that make a suggested command select the same cluster and namespace, each preceded by a space.
    fn scope(&self) -> String {
        format!("{} -n {}", self.surroundings.connection_flags, quote(self.application.namespace()))
    }

    /// Whether the administrator's Secret is in the operator's namespace.
    fn is_shared(&self) -> bool {
        self.plan.administrators.iter().any(|it| it.is_shared)
    }
}

/// Returns the kubectl arguments that annotate `workload` to ignore `secret`, in addition to the `ignored` Secrets.
pub fn ignoring_arguments(workload: &str, ignored: Option<&[String]>, secret: &str) -> String {
    let others = ignored.into_iter().flatten().map(String::as_str).filter(|name| *name != secret);
    let names = Vec::from_iter(others.chain([secret])).join(",");
    let overwrite = if ignored.is_some() { " --overwrite" } else { "" };
    format!("annotate{overwrite} {} {IGNORED_SECRETS}={}", quote(&workload.to_lowercase()), quote(&names))
}

fn edit_remarks(edit: &Edit) -> Vec<String> {
    let mut remarks = Vec::new();
    if edit.keeps_schedule {
        remarks.push(
            "The ExternalSecret has another generator, so its schedule is unchanged. Each refresh, and each coffer \
             rotate, replaces the values of both."
                .to_owned(),
        );
    } else if edit.has_other_entries {
        remarks.push(format!(
            "The login is replaced at each refresh, so the ExternalSecret now reads its other entries only every {INTERVAL}."
        ));
    }
    if edit.adds_outputs {
        remarks
            .push(format!("The Secret also gets the generator's outputs, as keys that start with {PREFIX}."));
    }
    remarks
}

/// Formats `items` as a bulleted list under `heading`, or returns no lines if there are none.
fn section(heading: &str, items: Vec<Item>) -> Vec<String> {
    if items.is_empty() {
        return Vec::new();
    }
    let mut lines = vec![heading.to_owned()];
    for item in items {
        let indent = |index| if index == 0 { "  - " } else { "      " };
        lines.extend(item.iter().enumerate().map(|(index, line)| format!("{}{line}", indent(index))));
    }
    lines
}

/// The first of the `holders`, and the number of the others.
fn named(holders: &[String]) -> String {
    let (first, others) = holders.split_at(holders.len().min(MAX_HOLDERS));
    if others.is_empty() {
        first.join(", ")
    } else {
        format!("{} and {} more", first.join(", "), others.len())
    }
}
