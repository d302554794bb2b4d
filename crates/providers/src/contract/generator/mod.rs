//! Generators create values instead of reading them.

pub(super) mod capabilities;
pub(super) mod credentials;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use schemars::{JsonSchema, Schema};
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use super::{
    Generated, GeneratorCapabilities, OwnIdentity, ProviderContext, Relation, Result, Tested, Witness, parse,
    schema,
};

/// The parsed spec of one generator resource.
#[async_trait]
pub trait Generator: Send + Sync {
    /// Creates new values, and states how long they are valid if they expire. A caller uses
    /// [`GeneratorCapabilities::prepare`] instead, if the generator has that.
    async fn issue(&self, context: &ProviderContext) -> Result<Generated>;

    /// What else it can do. By default, nothing.
    fn capabilities(&self) -> GeneratorCapabilities<'_> {
        GeneratorCapabilities::default()
    }

    /// What its caller has to know about its credentials.
    fn properties(&self) -> Properties {
        Properties::default()
    }
}

/// What follows from a generator's spec, without a request.
#[derive(Default)]
pub struct Properties {
    /// How many credentials one owner, such as an ExternalSecret, keeps valid at a time, if that is limited.
    pub capacity: Option<usize>,
    /// The name of the existing user whose passwords or keys the generator replaces in turn, if it works that way.
    pub account: Option<String>,
    /// Whether making a new password valid ends the present one, because the account has only one. The values then have
    /// the keys `username` and `password`.
    pub changes_in_place: bool,
    /// The Secret in the caller's namespace from which the generator takes its own login.
    pub administrator_secret: Option<AdministratorSecret>,
    /// Whether the spec, in a ClusterGenerator, logs in with a Secret that its users need not be able to read.
    /// Such a generator never trusts a state, and changes only what its server has marked for the caller's namespace.
    pub shares_administrator: bool,
    /// How long a new credential waits after its login check, before it is written to the Secret.
    pub delivery_delay: Duration,
    /// Whether a revocation can succeed without effect, so that only a failed login with the old credential confirms
    /// it.
    pub needs_confirmation: bool,
    /// Whether the spec asks for a rotation when the server rejects the current credential.
    pub replaces_rejected: bool,
}

/// The Secret with a generator's own login.
pub struct AdministratorSecret {
    /// The Secret's name.
    pub name: String,
    /// The key with the password.
    pub password_key: String,
}

type Parser = dyn Fn(&Json) -> Result<Arc<dyn Generator>> + Send + Sync;
type Comparison = dyn Fn(&Json, &Json) -> Relation + Send + Sync;

/// A kind of generator resource.
#[derive(Clone)]
pub struct GeneratorKind {
    /// The kind of the custom resource.
    pub name: &'static str,
    /// Builds the schema of its spec, without references.
    pub schema: fn() -> Schema,
    pub(crate) tested: Tested,
    /// The part of a spec, which may be invalid, that makes a login use the operator's own identity.
    pub(crate) own_identity: fn(&Json) -> Option<OwnIdentity>,
    parser: Arc<Parser>,
    comparison: Arc<Comparison>,
}

impl GeneratorKind {
    /// Creates a kind that is not built in, and accepts any spec that `parser` does.
    pub fn new(
        name: &'static str,
        parser: impl Fn(&Json) -> Result<Arc<dyn Generator>> + Send + Sync + 'static,
    ) -> Self {
        Self {
            name,
            schema: schema::<Json>,
            tested: Tested { witness: Witness::Local, details: "" },
            own_identity: |_| None,
            parser: Arc::new(parser),
            comparison: Arc::new(|_, _| Relation::Unrelated),
        }
    }

    /// Creates a built-in kind. The schema and doc comments of `Spec` become the CRD and the reference page.
    pub(crate) fn of<Spec>(name: &'static str, tested: Tested) -> Self
    where
        Spec: Generator + DeserializeOwned + JsonSchema + 'static,
    {
        let kind = Self::new(name, |spec| Ok(Arc::new(parse::<Spec>(spec, "unable to parse spec")?)));
        Self { schema: schema::<Spec>, tested, ..kind }
    }

    /// Replaces the parser, for a kind whose spec chooses among several generators.
    pub(crate) fn with_parser(self, parser: fn(&Json) -> Result<Arc<dyn Generator>>) -> Self {
        Self { parser: Arc::new(parser), ..self }
    }

    pub(crate) fn with_own_identity(self, own_identity: fn(&Json) -> Option<OwnIdentity>) -> Self {
        Self { own_identity, ..self }
    }

    /// Sets the function behind [`Self::relation`]. Without one, all specs are unrelated.
    #[must_use]
    pub fn with_relation(
        self,
        comparison: impl Fn(&Json, &Json) -> Relation + Send + Sync + 'static,
    ) -> Self {
        Self { comparison: Arc::new(comparison), ..self }
    }

    /// Parses a resource's `spec`, which may be null.
    pub fn parse(&self, spec: &Json) -> Result<Arc<dyn Generator>> {
        let empty = json!({});
        (self.parser)(if spec.is_null() { &empty } else { spec })
    }

    /// Compares the spec that has `issued` a credential with the `present` one, to decide whether the present one can
    /// be used to revoke it.
    pub fn relation(&self, issued: &Json, present: &Json) -> Relation {
        (self.comparison)(issued, present)
    }
}
