//! NodeRestriction's limit on token audiences: a node gets only those that the pod's volumes use.

use coffer_auth::ports::{Attributes, Authorizer, Decision, GroupResource, Objects};
use coffer_types::Value;
use coffer_types::go::quote::{aggregate, go_quote};
use coffer_types::meta::Meta as _;

/// The RBAC verb that grants a node further audiences. The resource is the audience, and the name is
/// the service account.
const VERB: &str = "request-serviceaccounts-token-audience";

/// In-tree volume types and the CSI drivers that serve them.
const MIGRATED: [(&str, &str); 7] = [
    ("awsElasticBlockStore", "ebs.csi.aws.com"),
    ("azureDisk", "disk.csi.azure.com"),
    ("azureFile", "file.csi.azure.com"),
    ("cinder", "cinder.csi.openstack.org"),
    ("gcePersistentDisk", "pd.csi.storage.gke.io"),
    ("portworxVolume", "pxd.portworx.com"),
    ("vsphereVolume", "csi.vsphere.vmware.com"),
];

/// Checks the audience of a node's TokenRequest: a volume of `pod` must use it, or the authorizer must grant it.
pub(crate) async fn check(
    objects: &dyn Objects,
    authorizer: &dyn Authorizer,
    request: &Attributes,
    token: &Value,
    pod: &Value,
) -> Result<(), String> {
    let audience = match token.items_at(&["spec", "audiences"]) {
        [] => "",
        [only] => only.as_str().unwrap_or_default(),
        _ => return Err("node may only request 0 or 1 audiences".to_owned()),
    };
    let quoted = go_quote(audience);

    let mut errors = Vec::new();
    for volume in pod.items_at(&["spec", "volumes"]) {
        match uses_audience(objects, pod, volume, audience).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) => errors.push(error),
        }
    }
    if !errors.is_empty() {
        return Err(format!("error validating audience {quoted}: {}", aggregate(&errors)));
    }

    // No volume uses the audience, so the node needs an explicit permission, whose resource is the audience.
    let node = &request.user.name;
    let grant = Attributes {
        verb: VERB.to_owned(),
        resource: audience.to_owned(),
        subresource: String::new(),
        ..request.clone()
    };
    match authorizer.authorize(&grant).await {
        (Decision::Allow(_), _) => Ok(()),
        (_, Some(error)) => {
            Err(format!("error authorizing {node} to request tokens for audience {quoted}: {error}"))
        }
        (_, None) => Err(format!("{node} is not authorized to request tokens for audience {quoted}")),
    }
}

/// Whether a volume projects a token for `audience`, or has a CSI driver that requests one.
async fn uses_audience(
    objects: &dyn Objects,
    pod: &Value,
    volume: &Value,
    audience: &str,
) -> Result<bool, String> {
    let matches = |token: &Value| token.str_at(&["audience"]) == audience;
    let sources = volume.items_at(&["projected", "sources"]);
    if sources.iter().any(|source| source.present("serviceAccountToken").is_some_and(matches)) {
        return Ok(true);
    }

    let Some(driver) = driver(objects, pod, volume).await? else { return Ok(false) };
    let driver = get(objects, "storage.k8s.io", "csidriver", "", &driver).await?;
    Ok(driver.items_at(&["spec", "tokenRequests"]).iter().any(matches))
}

/// Returns the name of a volume's CSI driver. For a claim, that is the driver of the bound PersistentVolume.
async fn driver(objects: &dyn Objects, pod: &Value, volume: &Value) -> Result<Option<String>, String> {
    let claim = match (volume.present("ephemeral"), volume.present("persistentVolumeClaim")) {
        (Some(_), _) => format!("{}-{}", pod.name(), volume.str_at(&["name"])),
        (None, Some(claim)) => claim.str_at(&["claimName"]).to_owned(),
        (None, None) => return Ok(driver_of_source(volume)),
    };

    let claim = get(objects, "", "persistentvolumeclaim", pod.namespace(), &claim).await?;
    let bound = get(objects, "", "persistentvolume", "", claim.str_at(&["spec", "volumeName"])).await?;
    Ok(bound.get("spec").and_then(driver_of_source))
}

fn driver_of_source(source: &Value) -> Option<String> {
    let migrated =
        MIGRATED.iter().find(|(field, _)| source.present(field).is_some()).map(|(_, driver)| *driver);
    source.present("csi").map(|csi| csi.str_at(&["driver"])).or(migrated).map(str::to_owned)
}

/// Reads an object from storage. A missing object is an error that names its resource in the singular, as upstream.
async fn get(
    objects: &dyn Objects,
    group: &str,
    singular: &str,
    namespace: &str,
    name: &str,
) -> Result<Value, String> {
    let found = objects.get(&GroupResource::new(group, &format!("{singular}s")), namespace, name, true).await;
    let missing = || coffer_types::Status::not_found(group, singular, name).message;
    found.map_err(|status| status.message)?.ok_or_else(missing)
}

#[cfg(test)]
mod tests {
    use coffer_auth::authz::Rbac;
    use coffer_auth::testing::{MemoryObjects, block_on, user};
    use coffer_types::codec::yaml;

    use super::*;

    fn tree(source: &str) -> Value {
        yaml::decode_untyped(source.as_bytes()).expect(source).object
    }

    #[test]
    fn audiences_come_from_projections_and_from_the_drivers_of_volumes() {
        const CLAIMS: &str = "persistentvolumeclaims";
        let stored = [
            ("storage.k8s.io", "csidrivers", "csi.example", "{tokenRequests: [{audience: vault}]}"),
            ("storage.k8s.io", "csidrivers", "ebs.csi.aws.com", "{tokenRequests: [{audience: aws}]}"),
            ("", "persistentvolumes", "csi", "{csi: {driver: csi.example}}"),
            ("", "persistentvolumes", "ebs", "{awsElasticBlockStore: {volumeID: a}}"),
            ("", CLAIMS, "csi", "{volumeName: csi}"),
            ("", CLAIMS, "ebs", "{volumeName: ebs}"),
            ("", CLAIMS, "web-scratch", "{volumeName: csi}"),
        ];
        let objects = MemoryObjects::with(&stored.map(|(group, resource, name, spec)| {
            let namespace = if resource == CLAIMS { "team" } else { "" };
            (
                group,
                resource,
                tree(&format!("metadata: {{name: {name}, namespace: '{namespace}'}}\nspec: {spec}")),
            )
        }));
        let request =
            Attributes { user: user("system:node:n1", &[]), resource_request: true, ..Attributes::default() };
        let default_token = "{projected: {sources: [{serviceAccountToken: {path: token}}]}}";
        let missing = "{persistentVolumeClaim: {claimName: gone}}";
        for (volumes, audiences, expected) in [
            (default_token, "", ""),
            (
                default_token,
                "vault",
                r#"system:node:n1 is not authorized to request tokens for audience "vault""#,
            ),
            ("", "", r#"system:node:n1 is not authorized to request tokens for audience """#),
            ("{persistentVolumeClaim: {claimName: csi}}", "vault", ""),
            (
                "{persistentVolumeClaim: {claimName: csi}}",
                "vault, vault",
                "node may only request 0 or 1 audiences",
            ),
            ("{persistentVolumeClaim: {claimName: ebs}}", "aws", ""),
            ("{awsElasticBlockStore: {volumeID: a}}", "aws", ""),
            ("{name: scratch, ephemeral: {volumeClaimTemplate: {}}}", "vault", ""),
            (
                missing,
                "vault",
                r#"error validating audience "vault": persistentvolumeclaim "gone" not found"#,
            ),
            (&format!("{missing}, {default_token}"), "", ""),
        ] {
            let pod =
                tree(&format!("metadata: {{name: web, namespace: team}}\nspec: {{volumes: [{volumes}]}}"));
            let token = tree(&format!("spec: {{audiences: [{audiences}]}}"));
            let result = block_on(check(&*objects, &Rbac::default(), &request, &token, &pod));
            assert_eq!(result.err().unwrap_or_default(), expected, "{volumes} for [{audiences}]");
        }
    }
}
