//! DenyServiceExternalIPs: a Service may keep or drop external IPs, but not add any.

use std::collections::BTreeSet;

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit};
use coffer_types::{Status, Value};

pub(crate) struct DenyExternalIps;

#[async_trait]
impl Admit for DenyExternalIps {
    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        _: &mut Vec<String>,
    ) -> Result<(), Status> {
        if crate::is_core(request, "services") && !addresses(object).is_subset(&addresses(request.old)) {
            return Err(crate::forbid(request, object, "Use of external IPs is denied by admission control"));
        }
        Ok(())
    }
}

fn addresses(service: Option<&Value>) -> BTreeSet<&str> {
    service
        .unwrap_or(&Value::Null)
        .items_at(&["spec", "externalIPs"])
        .iter()
        .filter_map(Value::as_str)
        .collect()
}
