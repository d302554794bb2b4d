//! The plugins that guard CertificateSigningRequests: CertificateApproval, CertificateSigning and
//! CertificateSubjectRestriction.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, Attributes, Authorizer, Decision, Operation};
use coffer_types::go::quote::go_quote;
use coffer_types::validation::pem;
use coffer_types::{Status, Value};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer as _;

use super::forbid;
use crate::selection::Selection;

const GROUP: &str = "certificates.k8s.io";
const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";
const MASTERS: &str = "system:masters";

/// Checks who approves or signs a certificate, and rejects requests for a client certificate in `system:masters`.
pub struct CertificateSigners {
    authorizer: Arc<dyn Authorizer>,
    selection: Selection,
}

impl CertificateSigners {
    /// Creates the plugins CertificateApproval, CertificateSigning and CertificateSubjectRestriction in one.
    /// `authorizer` decides who may `approve` and `sign` for a signer.
    pub fn new(authorizer: Arc<dyn Authorizer>) -> Self {
        Self::selected(authorizer, Selection::default())
    }

    /// Creates the checks of CertificateSigningRequests, but only those whose plugin `selection` enables.
    pub(crate) fn selected(authorizer: Arc<dyn Authorizer>, selection: Selection) -> Self {
        Self { authorizer, selection }
    }

    /// Whether the user may use `verb` on a signer, either by its name or through `DOMAIN/*`.
    async fn is_authorized(&self, request: &Admission<'_>, verb: &str, signer: &str) -> bool {
        let domain = signer.split('/').next().unwrap_or_default();
        for name in [signer.to_owned(), format!("{domain}/*")] {
            let attributes = Attributes {
                user: request.attributes.user.clone(),
                verb: verb.to_owned(),
                group: GROUP.to_owned(),
                version: "*".to_owned(),
                resource: "signers".to_owned(),
                subresource: String::new(),
                namespace: String::new(),
                name,
                selected_node: String::new(),
                resource_request: true,
                path: String::new(),
            };
            if matches!(self.authorizer.authorize(&attributes).await.0, Decision::Allow(_)) {
                return true;
            }
        }
        false
    }
}

#[async_trait]
impl Admit for CertificateSigners {
    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let attributes = request.attributes;
        if attributes.group != GROUP || attributes.resource != "certificatesigningrequests" {
            return Ok(());
        }
        let Some(csr) = object else { return Ok(()) };

        let enabled = |plugin| self.selection.contains(plugin);
        let verb = match (request.operation, attributes.subresource.as_str()) {
            (Operation::Create, "") if enabled("CertificateSubjectRestriction") && requests_masters(csr) => {
                let message = format!("use of {CLIENT_SIGNER} signer with {MASTERS} group is not allowed");
                return Err(forbid(request, object, message));
            }
            (Operation::Update, "approval") if enabled("CertificateApproval") => "approve",
            (Operation::Update, "status")
                if enabled("CertificateSigning") && changes_signing_result(csr, request.old) =>
            {
                "sign"
            }
            _ => return Ok(()),
        };

        let signer = request.old.unwrap_or(csr).str_at(&["spec", "signerName"]);
        if self.is_authorized(request, verb, signer).await {
            return Ok(());
        }
        let message = format!("user not permitted to {verb} requests with signerName {}", go_quote(signer));
        Err(forbid(request, object, message))
    }
}

/// Whether a status update changes the issued certificate or the `Failed` conditions, as only a signer may.
fn changes_signing_result(new: &Value, old: Option<&Value>) -> bool {
    const CERTIFICATE: [&str; 2] = ["status", "certificate"];
    let failures = |csr: &Value| -> Vec<Value> {
        let conditions = csr.items_at(&["status", "conditions"]).iter();
        conditions.filter(|condition| condition.str_at(&["type"]) == "Failed").cloned().collect()
    };

    let changes_certificate = new.at(&CERTIFICATE) != old.and_then(|old| old.at(&CERTIFICATE));
    changes_certificate || failures(new) != old.map(failures).unwrap_or_default()
}

/// Whether a CSR requests a client certificate in `system:masters`, the group that bypasses authorization.
fn requests_masters(csr: &Value) -> bool {
    if csr.str_at(&["spec", "signerName"]) != CLIENT_SIGNER {
        return false;
    }
    let Some(bytes) = csr.at(&["spec", "request"]).and_then(Value::as_bytes) else { return false };

    pem::blocks(bytes.expose()).iter().any(|block| {
        let Ok((_, parsed)) = X509CertificationRequest::from_der(block.der.expose()) else { return false };
        let mut groups = parsed.certification_request_info.subject.iter_organization();
        groups.any(|group| group.as_str().is_ok_and(|group| group == MASTERS))
    })
}
