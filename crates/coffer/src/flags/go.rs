//! Flags in the spellings of Go programs, and ESO's flags that have no effect here.

use std::ffi::OsString;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

/// Makes a flag a Go boolean, from an attribute: `#[arg(long, go_bool = true)]`.
pub(crate) trait GoBool {
    /// Accepts `--flag` and `--flag=VALUE`.
    fn go_bool(self, default: bool) -> Self;
}

impl GoBool for Arg {
    fn go_bool(self, default: bool) -> Self {
        self.action(ArgAction::Set)
            .value_name("BOOL")
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .default_value(if default { "true" } else { "false" })
            .value_parser(|value: &str| match value {
                "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
                "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
                _ => Err("expected true or false"),
            })
    }
}

/// An address to listen on as Go writes it: `:8080` for all IPv4 and IPv6 addresses, `0` for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ListenAddress(pub(crate) Option<SocketAddr>);

impl std::str::FromStr for ListenAddress {
    type Err = &'static str;

    fn from_str(value: &str) -> Result<Self, Self::Err> {
        if matches!(value, "0" | "") {
            return Ok(Self(None));
        }
        let full = if value.starts_with(':') { format!("[::]{value}") } else { value.to_owned() };
        let address = full.to_socket_addrs().ok().and_then(|all| all.min_by_key(SocketAddr::is_ipv6));
        address.map(|address| Self(Some(address))).ok_or("write it as HOST:PORT, :PORT, or 0")
    }
}

/// ESO's flags without effect, with the reason. Names that contain `enable-` are booleans.
const IGNORED: &[(&[&str], &str)] = &[
    (&["enable-http2"], "metrics and webhooks are served over HTTP/1.1"),
    (&["enable-extended-metric-labels"], "metrics have the standard labels only"),
    (
        &[
            "enable-secrets-caching",
            "enable-configmaps-caching",
            "enable-managed-secrets-caching",
            "enable-secret-api-read-on-cache-mismatch",
            "enable-partial-cache",
        ],
        "only metadata is cached",
    ),
    (
        &[
            "enable-vault-token-cache",
            "vault-token-cache-size",
            "experimental-enable-vault-token-cache",
            "experimental-vault-token-cache-size",
            "experimental-enable-aws-session-cache",
            "experimental-enable-doppler-oidc-cache",
            "experimental-doppler-oidc-cache-size",
            "doppler-etag-cache-size",
            "enable-dvls-client-cache",
            "dvls-client-cache-size",
            "pulumi-oidc-cache-size",
            "mysterybox-tokens-cache-size",
            "mysterybox-connections-cache-size",
        ],
        "each store keeps its client and token for up to an hour",
    ),
    (&["webhook-provider-max-response-size"], "a store's response is limited to 16 MiB"),
];

/// Iterates over the name of each ignored flag, with the reason.
fn ignored() -> impl Iterator<Item = (&'static str, &'static str)> {
    IGNORED.iter().flat_map(|(names, reason)| names.iter().map(move |name| (*name, *reason)))
}

/// One message for each flag that was given and has no effect.
#[derive(Debug, Clone)]
pub(crate) struct Ignored(pub(crate) Vec<String>);

impl Args for Ignored {
    fn augment_args(command: Command) -> Command {
        command.args(ignored().map(|(name, _)| {
            let flag = Arg::new(name).long(name).hide(true);
            if name.contains("enable-") {
                flag.go_bool(false).default_value(None)
            } else {
                flag.allow_negative_numbers(true)
            }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Ignored {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = ignored().filter(|(name, _)| matches.contains_id(name));
        Ok(Self(given.map(|(name, reason)| format!("--{name} has no effect: {reason}")).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

/// Translates ESO's command line if the program is called as `external-secrets`, whose root command is the operator.
pub(crate) fn translate(mut arguments: Vec<OsString>) -> Vec<OsString> {
    if !arguments.first().is_some_and(|program| Path::new(program).ends_with("external-secrets")) {
        return arguments;
    }
    // Cobra also finds the subcommand after flags.
    let command = arguments.iter().skip(1).position(|argument| !argument.as_encoded_bytes().contains(&b'='));
    match command.map(|index| index + 1).filter(|&index| {
        matches!(arguments[index].to_str(), Some("webhook" | "certcontroller" | "--version"))
    }) {
        Some(index) => arguments[1..=index].rotate_right(1),
        // After a switch back, ESO would copy the annotation with the versions into Secrets.
        None => {
            drop(arguments.splice(1..1, ["operator", "--record-source-versions=false"].map(OsString::from)))
        }
    }
    arguments
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use coffer_runtime::client::RateLimit;

    use super::*;
    use crate::cli::{Cli, Command};

    fn parse(line: &str) -> Result<Command, clap::Error> {
        Cli::try_parse_from(translate(line.split_whitespace().map(OsString::from).collect()))
            .map(|cli| cli.command)
    }

    #[test]
    fn every_flag_of_the_chart_is_accepted() {
        let common = "--metrics-addr=:8080 --loglevel=info --zap-time-encoding=epoch --enable-http2=true
            --metrics-secure=true --metrics-cert-dir=/etc/tls --metrics-cert-name=/etc/tls/tls.crt
            --metrics-key-name=/etc/tls/tls.key --metrics-auth=true --tls-min-version=1.3
            --tls-ciphers=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 --tls-curve-preferences=X25519,CurveP256";
        for own in [
            "--enable-leader-election=true --leader-election-id=a --leader-election-lease-duration=137s
            --leader-election-renew-deadline=1m47s --leader-election-retry-period=26s --namespace=team
            --enable-cluster-store-reconciler=false --enable-cluster-external-secret-reconciler=false
            --enable-cluster-push-secret-reconciler=false --enable-push-secret-reconciler=false
            --enable-secret-store-reconciler=false --store-requeue-interval=30s --controller-class=a
            --enable-extended-metric-labels=true --enable-vault-token-cache=true --concurrent=1
            --vault-token-cache-size=262144 --unsafe-allow-generic-targets=true --live-addr=:8082
            --enable-dvls-client-cache=true --dvls-client-cache-size=64",
            "webhook --port=10250 --dns-name=a.b.svc --cert-dir=/tmp/certs --check-interval=5m
            --healthz-addr=:8081 --lookahead-interval=2160h0m0s",
            "certcontroller --crd-requeue-interval=5m --service-name=a --service-namespace=b --secret-name=a
            --secret-namespace=b --healthz-addr=0.0.0.0:8081 --crd-names=a --crd-names=b
            --enable-partial-cache=true --enable-leader-election=true",
        ] {
            assert_eq!(
                parse(&format!("/bin/external-secrets {own} {common}")).unwrap().log_level(),
                Some("info")
            );
        }
    }

    #[test]
    fn flags_are_read_as_in_go() {
        let line = "external-secrets --concurrent=1 --controller-class webhook --concurrent 5 --enable-flood-gate=F --client-qps -1 --enable-http2";
        let Ok(Command::Operator(flags)) = parse(line) else { panic!("{:?}", parse(line)) };
        assert_eq!(
            (flags.concurrent, flags.enable_flood_gate, flags.record_source_versions),
            (5, false, false)
        );
        assert_eq!(flags.process.metrics_addr.0, "[::]:8080".parse().ok());
        assert_eq!(
            flags.process.ignored.0,
            ["--enable-http2 has no effect: metrics and webhooks are served over HTTP/1.1"]
        );
        for (given, expected) in [
            ("", None),
            ("--client-qps -1", None),
            ("--client-qps=2.5", RateLimit::new(2.5, 100)),
            ("--client-burst=7", RateLimit::new(50.0, 7)),
            ("--client-qps=0 --client-burst=0", RateLimit::new(5.0, 10)),
        ] {
            let Ok(Command::Operator(flags)) = parse(&format!("external-secrets {given}")) else {
                panic!("{given}")
            };
            assert_eq!(flags.process.rate_limit(), expected, "{given}");
        }
        assert!(
            matches!(parse("external-secrets --port=1 webhook"), Ok(Command::Webhook(flags)) if flags.port == 1)
        );
        for wrong in ["--enable-http2=maybe", "--loglevel=loud", "--metrics-addr=:65536", "--unknown"] {
            assert!(parse(&format!("external-secrets {wrong}")).is_err(), "{wrong}");
        }
    }
}
