//! The TLS flags of every controller. They apply to each HTTPS server of the process.

use clap::Args;
use coffer_runtime::serve::{Certificate, TlsPolicy};
use rustls::NamedGroup;

use crate::exit::Failure;
use crate::print::say;

/// The allowed TLS versions, ciphers and curves.
#[derive(Debug, Clone, Args)]
pub(crate) struct TlsFlags {
    /// Allowed TLS 1.2 cipher suites, by IANA name
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    tls_ciphers: Vec<String>,

    /// Allowed curves, such as X25519,CurveP256
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = curve)]
    tls_curve_preferences: Vec<Curve>,

    /// Lowest TLS version: 1.2 or 1.3
    #[arg(long, value_name = "VERSION", default_value = "1.2", value_parser = ["", "1.0", "1.1", "1.2", "1.3"], hide_possible_values = true)]
    tls_min_version: String,
}

/// An entry of `--tls-curve-preferences`, which may be blank.
#[derive(Debug, Clone, Copy)]
struct Curve(Option<NamedGroup>);

impl TlsFlags {
    /// Returns the policy, after checking that a server can use it.
    pub(crate) fn policy(&self) -> Result<TlsPolicy, Failure> {
        if matches!(self.tls_min_version.as_str(), "1.0" | "1.1") {
            say("coffer: --tls-min-version has no effect: versions below 1.2 are never offered");
        }
        let ciphers = self.tls_ciphers.iter().map(|name| name.trim()).filter(|name| !name.is_empty());
        let policy = TlsPolicy {
            only_tls13: self.tls_min_version == "1.3",
            ciphers: ciphers.map(str::to_owned).collect(),
            groups: self.tls_curve_preferences.iter().filter_map(|curve| curve.0).collect(),
        };
        policy.server_config(Certificate::default()).map_err(Failure::usage)?;
        Ok(policy)
    }
}

/// Parses Go's name of a curve, its NIST name, or its number in the IANA registry.
fn curve(name: &str) -> Result<Curve, &'static str> {
    let number = match name.trim() {
        "" => return Ok(Curve(None)),
        "CurveP256" | "P-256" | "P256" => 23,
        "CurveP384" | "P-384" | "P384" => 24,
        "CurveP521" | "P-521" | "P521" => 25,
        "X25519" => 29,
        "SecP256r1MLKEM768" => 4587,
        "X25519MLKEM768" => 4588,
        "SecP384r1MLKEM1024" => 4589,
        other => {
            other.parse::<u16>().map_err(|_| "expected a curve such as X25519 or CurveP256, or its number")?
        }
    };
    Ok(Curve(Some(number.into())))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        tls: TlsFlags,
    }

    fn offered(curves: &str) -> Option<Vec<NamedGroup>> {
        let line = Line::try_parse_from(["coffer", "--tls-curve-preferences", curves]).ok()?;
        let config = line.tls.policy().ok()?.server_config(Certificate::default()).ok()?;
        Some(config.crypto_provider().kx_groups.iter().map(|group| group.name()).collect())
    }

    #[test]
    fn a_server_offers_only_the_named_curves() {
        assert_eq!(offered("P-384, ,CurveP521"), Some(vec![NamedGroup::secp384r1]));
        assert_eq!(offered("29"), Some(vec![NamedGroup::X25519]));
        assert!(offered("").unwrap().contains(&NamedGroup::secp256r1));
        assert_eq!(offered("CurveP521"), None);
        assert_eq!(offered("P-255"), None);
    }
}
