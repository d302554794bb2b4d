//! The ACRAccessToken generator.

use coffer_sim::mocks::acr::Acr;
use coffer_sim::mocks::azure::Azure;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("acr", Acr::default, |mock| mock.generation += 1);
    scenario.hosts = &[Acr::HOST, Azure::LOGIN, "identity.test"];
    scenario.environment =
        &[("IDENTITY_ENDPOINT", "http://identity.test/msi"), ("IDENTITY_HEADER", Azure::CLIENT_SECRET)];
    scenario.object("v1", "ServiceAccount", "app")["metadata"]["annotations"] = json!({
        "azure.workload.identity/client-id": Azure::CLIENT_ID, "azure.workload.identity/tenant-id": Azure::TENANT,
    });
    let id = scenario.credential("id", Azure::CLIENT_ID);
    let [principal, wrong] = [("secret", Azure::CLIENT_SECRET), ("wrong", "wrong")].map(|(name, secret)| {
        json!({"servicePrincipal": {"secretRef": {"clientId": id, "clientSecret": scenario.credential(name, secret)}}})
    });

    for (name, auth, scope) in [
        ("principal", principal.clone(), ""),
        ("scoped", principal, "repository:app:pull"),
        ("workload", json!({"workloadIdentity": {"serviceAccountRef": {"name": "app"}}}), ""),
        ("by-client", json!({"managedIdentity": {"identityId": Azure::CLIENT_ID}}), ""),
        ("by-resource", json!({"managedIdentity": {"identityId": Azure::RESOURCE_ID}}), ""),
        ("fails-login", wrong, ""),
        ("fails-auth", json!({}), ""),
    ] {
        let spec = json!({"registry": Acr::HOST, "tenantId": Azure::TENANT, "auth": auth, "scope": scope});
        scenario.generate(name, "ACRAccessToken", spec);
    }

    scenario.differs(
        r"^eso: request GET \S+/(openid-configuration|discovery/instance)",
        "Coffer uses the token endpoint without discovery",
    );
    vec![scenario]
}
