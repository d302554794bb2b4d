//! The text for standard error: what the manifests do, and what a person has to do first. Pure.

use coffer_model::annotations::login::IGNORED_SECRETS;
use coffer_resolver::managed::LAST_APPLIED;
use coffer_types::terminal::{printable, quote};
use serde_json::json;

use crate::application::Application;
use crate::choices::Engine;
use crate::connection::ConnectionString;
use crate::findings::{DatabaseServer, Findings};
use crate::names::Part;
use crate::proposal::{Destination, Edit, GRACE, INTERVAL, PREFIX, Proposal};
use crate::templates::NAME_KEY;

/// The user name that the advice proposes for the database account with which Coffer manages the logins, unless that
/// account's Secret has one.
const ADMINISTRATOR: &str = "coffer";
/// How many other holders the advice names.
const MAX_HOLDERS: usize = 10;

/// The facts about the cluster that `coffer setup` needs only for its advice. They are read after the manifests have
/// been built.
#[derive(Default)]
pub struct Surroundings {
    pub has_admin_secret: bool,
    /// The user name in the administrator's Secret, if that exists.
    pub administrator: Option<String>,
    /// Whether it is certain that no running operator rotates in the namespace.
    pub lacks_operator: bool,
    /// The copies of the Secret's values, and the other objects that refer to it.
    pub other_holders: Vec<String>,
    /// What could not be checked, each with its cause.
    pub not_checked: Vec<String>,
    /// The flags that make a suggested command select the same cluster and namespace, each preceded by a space.
    pub scope: String,
}

pub struct Advice<'a> {
    pub application: &'a Application,
    pub proposal: &'a Proposal,
    pub findings: &'a Findings,
    pub surroundings: &'a Surroundings,
}

/// One bullet of the advice: a sentence, and the indented lines below it.
type Item = Vec<String>;

impl Advice<'_> {
    pub fn text(&self) -> String {
        let mut paragraphs = Vec::new();
        if !self.proposal.changes_name {
            paragraphs.push(self.account_caveat());
        }
        paragraphs.push(self.summary());
        paragraphs.push(section("These workloads have to change first:", self.problems()));
        paragraphs.push(section("Before you apply the manifests:", self.preparations()));
        paragraphs.push(section("Also note:", self.remarks()));
        paragraphs.push(self.afterwards());

        // Names from the cluster must not control the terminal.
        let joined = |lines: &Vec<String>| Vec::from_iter(lines.iter().map(|it| printable(it))).join("\n");
        Vec::from_iter(paragraphs.iter().filter(|it| !it.is_empty()).map(joined)).join("\n\n")
    }

    fn account_caveat(&self) -> Vec<String> {
        let user = &self.proposal.login.user;
        vec![
            format!(
                "The account {user} keeps its name and its grants, but Coffer will revoke its present password."
            ),
            format!(
                "It cannot see who still logs in with an old password, so each stays valid for at least {GRACE}."
            ),
            "If programs outside this namespace share the account, add --role, which leaves it alone."
                .to_owned(),
        ]
    }

    fn summary(&self) -> Vec<String> {
        let Proposal { login, templates, .. } = self.proposal;
        let user = &login.user;
        let secret = self.application.name();
        let mut lines = vec![format!(
            "Secret {secret} has the login of {user} for the database {} on {}:{}.",
            login.database, login.host, login.port
        )];

        if self.proposal.changes_name {
            lines.push(format!("The logins {user}_a and {user}_b will take turns in its place."));
        }
        let changed = Vec::from_iter(templates.by_key.keys().map(String::as_str));
        lines.push(format!("Keys that each rotation writes: {}", changed.join(", ")));
        let kept = Vec::from_iter(self.application.keys().into_iter().filter(|it| !changed.contains(it)));
        if !kept.is_empty() {
            lines.push(format!("Keys that stay as they are: {}", kept.join(", ")));
        }
        if !self.findings.following.is_empty() {
            lines.push(format!("Workloads that get each new login: {}", self.findings.following.join(", ")));
        }
        lines
    }

    fn problems(&self) -> Vec<Item> {
        let secret = self.target();
        let mut items =
            Vec::from_iter(self.findings.failing.iter().map(|it| vec![it.to_string(), it.remedy()]));

        if !items.is_empty() && self.proposal.templates.adds_name {
            let patch = json!({"stringData": {NAME_KEY: self.proposal.login.user}}).to_string();
            items.push(vec![
                format!("Secret {secret} has no key with the user name yet, so add one for them:"),
                self.kubectl(&format!("patch secret {} -p {}", quote(secret), quote(&patch))),
            ]);
        }
        items.extend(self.findings.servers.iter().map(|it| self.server_problem(it)));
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
        let mut items = vec![self.administrator_statements()];

        // Ask for what the cluster lacks: a Secret with the database administrator's login, and an operator.
        if !self.surroundings.has_admin_secret {
            let create = format!(
                "create secret generic {} --from-literal=username={ADMINISTRATOR} --from-literal=password=...",
                quote(&self.proposal.admin_secret)
            );
            items.push(vec!["Store that login:".to_owned(), self.kubectl(&create)]);
        }
        if self.surroundings.lacks_operator {
            items.push(vec![format!(
                "No running operator rotates in namespace {}. Add it to --rotation-namespaces (rotations.namespaces \
                 in the chart).",
                self.application.namespace()
            )]);
        }

        // The rest depends on where the new login goes: to a new Secret, into the application's present Secret
        // (`Merged`), or through that Secret's own ExternalSecret (`Edited`).
        let secret = self.application.name();
        match &self.proposal.destination {
            Destination::NewSecret { name, reason } => {
                let filter = format!("{{apiVersion, kind, type, data, metadata: {{name: \"{name}\"}}}}");
                let get = self.kubectl(&format!("get secret {} -o json", quote(secret)));
                items.push(vec![
                    format!("Secret {secret} cannot be rotated, because {reason}. Copy it to Secret {name}:"),
                    format!("{get} | jq {} | {}", quote(&filter), self.kubectl("create -f -")),
                ]);
                items.push(vec![format!(
                    "Point the chart at Secret {name}, and remove Secret {secret}. A rotation waits for it as for any copy."
                )]);
            }
            Destination::Merged if self.application.secret.annotation(LAST_APPLIED).is_some() => {
                items.push(vec![format!(
                    "Stop applying the manifest of Secret {secret}, which would put the old password back."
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

    /// Lists the SQL statements that create the account with which Coffer manages the logins.
    fn administrator_statements(&self) -> Item {
        let login = &self.proposal.login;
        let name = self.surroundings.administrator.as_deref().unwrap_or(ADMINISTRATOR);
        let mut lines =
            vec!["Unless it exists, create the account with which Coffer manages the logins:".to_owned()];

        let admin = identifier(login.engine, name);
        match login.engine {
            Engine::Postgresql => lines.extend([
                format!("CREATE ROLE {admin} LOGIN CREATEROLE PASSWORD '...' IN ROLE pg_signal_backend;"),
                format!("GRANT {} TO {admin} WITH ADMIN OPTION;", identifier(login.engine, &login.user)),
                format!(
                    "GRANT pg_read_all_stats TO {admin}; -- optional: shows which pod keeps an old login"
                ),
            ]),
            Engine::Mysql => {
                // A GRANT reads the database's name as a pattern, so its wildcards are escaped.
                let pattern = grant_pattern(&login.database);
                let database = identifier(login.engine, &pattern);
                lines.extend([
                    format!("CREATE USER {admin} IDENTIFIED BY '...';"),
                    format!("GRANT CREATE USER, PROCESS ON *.* TO {admin};"),
                    // If rotations alternate between two users, the account has to grant them their privileges.
                    if self.proposal.changes_name {
                        format!("GRANT ALL ON {database}.* TO {admin} WITH GRANT OPTION;")
                    } else {
                        format!("GRANT SHOW VIEW ON {database}.* TO {admin};")
                    },
                    format!("GRANT ALL ON coffer.* TO {admin};"),
                    format!("GRANT CONNECTION_ADMIN ON *.* TO {admin}; GRANT SELECT ON mysql.user TO {admin}; -- MySQL"),
                    format!(
                        "GRANT CONNECTION ADMIN ON *.* TO {admin}; GRANT SELECT ON mysql.global_priv TO {admin}; -- MariaDB"
                    ),
                ]);
                if pattern != login.database {
                    let literal = identifier(login.engine, &login.database);
                    lines.push(format!(
                        "-- If the server has partial_revokes=ON, write {literal} for {database}."
                    ));
                }
            }
        }
        lines
    }

    fn remarks(&self) -> Vec<Item> {
        let Proposal { login, templates, .. } = self.proposal;
        let mut remarks = Vec::new();

        if login.tls.is_none() {
            remarks.push(
                "Coffer will verify the server's certificate. For a private CA, add tls.caProvider to the \
                 DatabaseLogin; for a server without TLS, add --tls-mode disable."
                    .to_owned(),
            );
        }
        if ["localhost", "127.0.0.1"].contains(&login.host.as_str()) {
            remarks
                .push(format!("An operator in a pod cannot reach {}; give it another --host.", login.host));
        }
        if !self.proposal.changes_name && !self.has_recognizable_password() {
            remarks.push(
                "Coffer will not recognize the present password, so it stays valid and blocks the second rotation. \
                 coffer rotate then names the command that revokes it."
                    .to_owned(),
            );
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
            let all = &self.surroundings.other_holders;
            let mut holders = all[..all.len().min(MAX_HOLDERS)].join(", ");
            if MAX_HOLDERS < all.len() {
                holders += &format!(" and {} more", all.len() - MAX_HOLDERS);
            }
            remarks.push(format!(
                "These may hold the Secret's values too: {holders}. A rotation waits for a copy, but not for Helm's \
                 record of a release; a rollback to that release brings the old password back."
            ));
        }

        if self.seems_superuser() {
            remarks.push(
                "The application seems to log in as the server's superuser. Do not run the statements above for that \
                 user: give the application a user of its own first, and run setup again."
                    .to_owned(),
            );
        }
        remarks
    }

    fn afterwards(&self) -> Vec<String> {
        let login = &self.proposal.login;
        let subject = quote(&format!("es/{}", self.proposal.name()));
        let mut lines = vec![
            "After applying them, follow the first rotation:".to_owned(),
            format!(
                "    coffer rotate{} {subject} --status --after-generation 1 --wait",
                self.surroundings.scope
            ),
        ];

        if self.proposal.changes_name && !self.seems_superuser() {
            lines.push(format!(
                "The present password of {} stays valid. Once nothing uses it, end it:",
                login.user
            ));
            lines.push(format!("    {}", ending_statement(login.engine, &login.user)));
        }
        lines
    }

    /// Whether the application's user has the name that the server's images give their superuser.
    fn seems_superuser(&self) -> bool {
        ["postgres", "root"].contains(&self.proposal.login.user.as_str())
    }

    /// Whether the generator can find the account's present password in the Secret, and whether that password is
    /// distinctive enough for a search for its holders.
    fn has_recognizable_password(&self) -> bool {
        let password = &self.proposal.login.password;
        let is_word = password.bytes().all(|it| it.is_ascii_lowercase())
            || password.bytes().all(|it| it.is_ascii_uppercase());
        let is_searchable = password.len() >= if is_word { 16 } else { 8 };

        let is_tried = |key: &str, text: &str| match ConnectionString::parse(text) {
            Some(found) => {
                let is_url = text.starts_with("m") && text.contains("://");
                is_url && found.field(Part::Password).is_some_and(|it| it.name.is_empty())
            }
            None => text == password && ["pass", "pwd"].iter().any(|it| key.to_lowercase().contains(it)),
        };
        is_searchable && self.application.texts().into_iter().any(|(key, text)| is_tried(key, text))
    }

    /// The name of the Secret to which the proposed ExternalSecret writes the login.
    fn target(&self) -> &str {
        match &self.proposal.destination {
            Destination::NewSecret { name, .. } => name,
            Destination::Merged | Destination::Edited(_) => self.application.name(),
        }
    }

    fn kubectl(&self, arguments: &str) -> String {
        format!("kubectl{} {arguments}", self.surroundings.scope)
    }
}

/// Returns the SQL statement that disables the password that `user` had before Coffer, but keeps its role and objects.
pub fn ending_statement(engine: Engine, user: &str) -> String {
    let user = identifier(engine, user);
    match engine {
        Engine::Postgresql => {
            format!("ALTER ROLE {user} PASSWORD NULL; -- NOLOGIN would also stop its jobs in pg_cron")
        }
        Engine::Mysql => format!("ALTER USER {user} ACCOUNT LOCK;"),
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

/// The pattern that matches only the database `name` in MySQL's `GRANT`, where `_` and `%` are wildcards.
fn grant_pattern(name: &str) -> String {
    name.replace('\\', r"\\").replace('_', r"\_").replace('%', r"\%")
}

/// Quotes `name` as an SQL identifier. It is always quoted, because it may be a keyword.
fn identifier(engine: Engine, name: &str) -> String {
    let mark = match engine {
        Engine::Postgresql => "\"",
        Engine::Mysql => "`",
    };
    format!("{mark}{}{mark}", name.replace(mark, &mark.repeat(2)))
}
