//! The layout of the help: commands by job, and flags by subject.

use clap::{Arg, Command};

/// The headings of the main help, each with its commands in the order in which they are listed.
const JOBS: &[(&str, &[&str])] = &[
    ("Everyday", &["trace", "rotate", "restart", "refresh", "credentials", "setup", "check", "ui", "demo"]),
    ("Store and template", &["store", "template", "providers"]),
    ("Controller", &["operator", "restarter", "monitor", "webhook", "certcontroller"]),
    ("Encryption and recovery", &["audit", "inspect", "keys", "kms-plugin", "sync"]),
    ("Application", &["import", "run", "watch"]),
    ("Server", &["up", "apiserver", "node", "snapshot", "defrag", "config"]),
    ("Other", &["version", "completion", "man"]),
];

/// The headings of flags. Each row has a heading, the commands that use it (with their subcommands), and its flags, in
/// which `*` matches any ending. The first row that matches applies. Unlike clap's `next_help_heading`, a row cannot
/// capture the flags that follow it by accident.
const SUBJECTS: &[(&str, &str, &str)] = &[
    ("Restarts", "operator restarter", "enable-restarts restart-*"),
    ("Restarts", "restarter", "trusted-namespaces"),
    ("Rotations", "operator up", "rotation-* login-check-interval"),
    ("Notifications", "operator", "notification-*"),
    ("Leader election", CONTROLLERS, "enable-leader-election leader-election-*"),
    ("Metrics and probes", CONTROLLERS, "metrics-* live-addr healthz-addr"),
    ("TLS", CONTROLLERS, "tls-ciphers tls-curve-preferences tls-min-version"),
    ("Logging", CONTROLLERS, "loglevel log-format zap-*"),
    ("Load", "operator", "concurrent* client-* store-requeue-interval"),
    ("Kinds", "operator", "enable-cluster-* enable-secret-store-* enable-push-secret-*"),
    ("Generators and templates", "operator", "enable-generator-state generator-* template-*"),
    ("Consumers", "trace restart ui monitor", "verify files-read-once kubelet-sync-period"),
    ("Copies and references", "trace", "value-file old-value-file skip-copies ignore-copy reference-table"),
    ("Waiting", "trace", "wait files-reread timeout acknowledge"),
    ("External stores", "trace ui credentials", "skip-source ambient-credentials source-refresh"),
    ("Stored data", "audit inspect", "etcd-* snapshot data-dir api-server file skip-hash-check"),
    ("Source site", "sync", "source-*"),
    ("Target site", "sync", "target-*"),
    ("Replicated keys", "sync", "etcd-prefix preset local-namespaces rules-dir"),
    ("Vault or OpenBao", "kms-plugin", "transit-*"),
    ("PKCS#11", "kms-plugin", "pkcs11-*"),
    ("etcd", "up keys", "etcd-*"),
    ("Containers", "up node", "container-* image-*"),
    ("Encryption keys", "up", "poll-interval role-flip-delay escrow-recipient"),
    ("Audit log", "up apiserver", "audit-*"),
    ("Storage", "apiserver", "etcd-* data-dir storage-* event-ttl lease-*"),
    ("Encryption at rest", "apiserver", "encryption-*"),
    ("Serving", "apiserver", "secure-port bind-address advertise-address external-hostname tls-*"),
    ("Serving", "apiserver", "disable-http2-serving strict-transport-* max-* request-timeout shutdown-*"),
    ("Service accounts", "apiserver", "service-account-* legacy-service-account-* api-audiences"),
    ("Kubelets", "apiserver", "kubelet-*"),
    ("Authentication", "apiserver", "authentication-* oidc-* requestheader-* anonymous-auth"),
    ("Authentication", "apiserver", "client-ca-file token-auth-file enable-bootstrap-token-auth"),
    ("Authorization", "apiserver", "authorization-*"),
    ("Admission", "apiserver", "admission-* enable-admission-* disable-admission-* allow-privileged"),
];

const CONTROLLERS: &str = "operator restarter monitor webhook certcontroller";

/// Lists the commands by job. clap itself has only one heading for them.
pub(crate) fn by_job(root: Command) -> Command {
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let width = root.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or_default();

    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (job, names) in JOBS {
        template += &format!("\n{header}{job} commands:{header:#}\n");
        for name in *names {
            let about = root.find_subcommand(name).and_then(Command::get_about).unwrap_or_default();
            template += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }
    root.help_template(template + &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}"))
}

/// Puts one of the command's own flags under its heading.
pub(crate) fn by_subject(command: &str, flag: Arg) -> Arg {
    let name = flag.get_long().unwrap_or_default();
    let matches =
        |pattern: &str| pattern.strip_suffix('*').map_or(name == pattern, |it| name.starts_with(it));
    let mut rows = SUBJECTS.iter().filter(|(_, commands, _)| has(commands, command));
    match rows.find(|(.., flags)| flags.split(' ').any(matches)) {
        Some((heading, ..)) => flag.help_heading(*heading),
        None => flag,
    }
}

/// Puts a flag of [`crate::flags::Global`] under its heading.
pub(crate) fn shared(command: &str, flag: Arg) -> Arg {
    let heading = match flag.get_id().as_str() {
        "verbose" if has(CONTROLLERS, command) => "Logging",
        "output" | "color" | "verbose" => "Output",
        _ => "Cluster",
    };
    flag.help_heading(heading)
}

fn has(commands: &str, command: &str) -> bool {
    commands.split(' ').any(|it| it == command)
}
