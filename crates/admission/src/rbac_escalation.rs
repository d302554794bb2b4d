//! Runs RBAC's check against privilege escalation, after all other plugins have mutated the object.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_auth::authz::{Rbac, escalation};
use coffer_auth::ports::{Admission, Admit, Authorizer, Operation};
use coffer_types::{Status, Value};

/// Rejects a role or binding that grants permissions which its author does not have.
pub struct RbacEscalation {
    rbac: Arc<Rbac>,
    authorizer: Arc<dyn Authorizer>,
}

impl RbacEscalation {
    /// Creates the plugin. `authorizer` decides who may bypass the check with `escalate` or `bind`.
    pub fn new(rbac: Arc<Rbac>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { rbac, authorizer }
    }
}

#[async_trait]
impl Admit for RbacEscalation {
    fn is_last(&self) -> bool {
        true
    }

    async fn mutate(
        &self,
        request: &Admission<'_>,
        object: Option<&mut Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let Some(object) = object.filter(|_| request.operation != Operation::Delete) else { return Ok(()) };
        escalation::check(&self.rbac, &*self.authorizer, request.attributes, request.old, object).await
    }
}
