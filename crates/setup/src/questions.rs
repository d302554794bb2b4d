//! Collects the flags that are missing, so that one error names them all. Pure.

use std::collections::BTreeMap;

use coffer_types::user_error::UserError;

/// A flag that settles a part of the login. An error lists them in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Flag {
    PasswordKey,
    Engine,
    Host,
    Port,
    Database,
    User,
    TlsMode,
}

impl Flag {
    /// The flag with a placeholder for its value, and what it settles.
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::PasswordKey => ("--password-key KEY", "password"),
            Self::Engine => ("--engine postgresql|mysql|redis", "kind of server"),
            Self::Host => ("--host HOST", "host"),
            Self::Port => ("--port PORT", "port"),
            Self::Database => ("--database NAME", "database"),
            Self::User => ("--user NAME", "user"),
            Self::TlsMode => ("--tls-mode MODE", "TLS mode"),
        }
    }
}

/// The flags that a person has to add. Each has the keys and variables that disagree, or none if nothing shows it.
#[derive(Default)]
pub(super) struct Questions(BTreeMap<Flag, Vec<String>>);

impl Questions {
    pub(super) fn ask(&mut self, flag: Flag, disagreeing: Vec<String>) {
        self.0.entry(flag).or_insert(disagreeing);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether nothing shows what `flag` settles.
    pub(super) fn lacks(&self, flag: Flag) -> bool {
        self.0.get(&flag).is_some_and(Vec::is_empty)
    }

    /// The error that names all flags, and no value. `keys` lists the keys of the Secret.
    pub(super) fn into_error(self, keys: &str) -> UserError {
        let unknown =
            Vec::from_iter(self.0.iter().filter(|(_, it)| it.is_empty()).map(|(flag, _)| flag.texts().1));
        let mut causes = Vec::new();
        if !unknown.is_empty() {
            causes.push(format!(
                "neither the Secret nor a variable of its consumers shows the {}",
                unknown.join(", ")
            ));
        }
        for (flag, origins) in self.0.iter().filter(|(_, it)| !it.is_empty()) {
            causes.push(format!("found more than one {}, in {}", flag.texts().1, origins.join(", ")));
        }

        let flags = Vec::from_iter(self.0.keys().map(|flag| flag.texts().0)).join(" ");
        let lacks_key = self.lacks(Flag::PasswordKey);
        UserError::usage(causes.join("; ")).next(if lacks_key {
            format!("add {flags}; {keys}")
        } else {
            format!("add {flags}")
        })
    }
}
