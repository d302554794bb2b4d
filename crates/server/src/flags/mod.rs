//! Classifies kube-apiserver's flags as honoured, ignored or rejected.

mod table;

/// What Coffer does with a flag of kube-apiserver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Treatment {
    /// The flag works. The string names the flag's topic, or says how far its support goes.
    Honoured(&'static str),
    /// Ignoring the flag is harmless, for this reason.
    Ignored(&'static str),
    /// The flag is ignored if it has one of these values, and otherwise rejected. The string is the reason.
    Only(&'static [&'static str], &'static str),
    /// Ignoring the flag would weaken security, for this reason.
    Rejected(&'static str),
}

/// A flag of kube-apiserver, and whether Coffer honours, ignores or rejects it.
#[derive(Debug, Clone, Copy)]
pub struct Flag {
    /// The name, without dashes.
    pub name: &'static str,
    /// Whether the flag is a switch that may be given without a value. Not recorded for honoured flags.
    pub is_bool: bool,
    /// What Coffer does with the flag.
    pub treatment: Treatment,
}

/// Returns all flags, grouped by treatment.
pub fn all() -> impl Iterator<Item = Flag> {
    table::FLAGS.iter().flat_map(|&(treatment, names)| {
        names.split_whitespace().map(move |name| Flag {
            name: name.trim_end_matches('?'),
            is_bool: name.ends_with('?'),
            treatment,
        })
    })
}

/// The messages about the kube-apiserver flags on a command line that Coffer ignores or rejects.
#[derive(Debug, Clone, Default)]
pub struct Review {
    /// One line for each ignored flag, to log at start.
    pub ignored: Vec<String>,
    /// One message for each rejected flag. The server must not start if there is any.
    pub rejected: Vec<String>,
}

impl Review {
    /// Adds a message if this occurrence of a flag is ignored or rejected.
    pub fn flag(&mut self, flag: Flag, value: &str) {
        let name = flag.name;
        match flag.treatment {
            Treatment::Honoured(_) => {}
            Treatment::Rejected(reason) if !value.is_empty() => {
                self.rejected.push(format!("--{name}: {reason}"))
            }
            Treatment::Only(values, reason)
                if !value.split(',').all(|item| is_among(item.trim(), values)) =>
            {
                self.rejected.push(format!("--{name}={value}: {reason}"));
            }
            Treatment::Rejected(_) => self.ignored.push(format!("--{name} is ignored: it is empty")),
            Treatment::Ignored(reason) | Treatment::Only(_, reason) => {
                self.ignored.push(format!("--{name} is ignored: {reason}"));
            }
        }
    }

    /// Adds a message for each item of `--feature-gates` that is ignored or rejected. Returns the others, which are
    /// implemented or malformed, for the caller to parse.
    pub fn feature_gates(&mut self, gates: &[String]) -> Vec<String> {
        const REASON: &str = "KMSv1 is the only gate that can be changed";
        let mut rest = Vec::new();
        for gate in gates.iter().map(|gate| gate.trim().trim_start_matches("kube:")) {
            let (name, value) = gate.split_once('=').unwrap_or((gate, ""));
            match (name, value.to_lowercase().as_str()) {
                ("", "") => {}
                ("KMSv1", value @ ("true" | "false")) => rest.push(format!("{name}={value}")),
                (_, "true") | ("AllAlpha", "false") => {
                    self.ignored.push(format!("--feature-gates={gate} is ignored: {REASON}"));
                }
                // The feature may have been turned off because of a risk.
                (_, "false") => self.rejected.push(format!("--feature-gates={gate}: {REASON}")),
                _ => rest.push(gate.to_owned()),
            }
        }
        rest
    }
}

/// Whether one item of a flag's value is among the tolerated `values`. `NAME=true` stands for any switch that is on.
fn is_among(item: &str, values: &[&str]) -> bool {
    // In a map of switches, a name alone means true.
    let is_switched_on = item.split_once('=').is_none_or(|(_, value)| value.eq_ignore_ascii_case("true"));
    item.is_empty() || values.contains(&item) || (values == ["NAME=true"] && is_switched_on)
}
