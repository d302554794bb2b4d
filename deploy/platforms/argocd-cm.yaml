# A patch for Argo CD's ConfigMap argocd-cm, with the health check for Coffer's Rotations:
#
#   kubectl patch configmap argocd-cm --namespace argocd --patch-file argocd-cm.yaml
data:
  resource.customizations.health.coffer.dev_Rotation: |
    local statuses = {Ready = "Healthy", Reconciling = "Progressing", Stalled = "Degraded"}
    for _, condition in ipairs((obj.status or {}).conditions or {}) do
      local status = statuses[condition.type]
      if status and condition.status == "True" then
        -- A pause in the middle of a rotation leaves an old credential valid, and stays Degraded.
        if status == "Healthy" and condition.reason == "Paused" then
          status = "Suspended"
        end
        return {status = status, message = condition.message or condition.reason}
      end
    end
    return {status = "Progressing", message = "The operator has not written a status yet"}
