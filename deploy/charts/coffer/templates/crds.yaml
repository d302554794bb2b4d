{{- include "coffer.resolveNulls" . -}}
{{- /*
Deleting a CRD deletes its objects, and with them the Secrets that they own. So the CRDs are templates, which Helm
upgrades, with a policy that makes it keep them.
*/ -}}
{{- $v := .Values.crds -}}
{{- $keep := "helm.sh/resource-policy" -}}
{{- $argo := "argocd.argoproj.io/sync-options" -}}
{{- $given := $v.annotations | default dict -}}
{{- $annotations := merge (dict $keep "keep" $argo (list (get $given $argo) "Prune=false" | compact | join ",")) $given -}}
{{- $wanted := dict "clusterexternalsecrets" $v.createClusterExternalSecret "clustergenerators" $v.createClusterGenerator
  "clusterpushsecrets" $v.createClusterPushSecret "clustersecretstores" $v.createClusterSecretStore
  "pushsecrets" $v.createPushSecret "secretstores" $v.createSecretStore -}}
{{- $files := .Files.Glob "files/crds/*.yaml" -}}
{{- if not $files -}}
{{- fail "files/crds is empty: it is a symbolic link to deploy/crds, so copy the chart with `helm package`" -}}
{{- end -}}

{{- if $v.checkOnUpgrade -}}
{{- include "coffer.checkOtherCRDs" (list $ $files) -}}
{{- end -}}

{{- /* A plain `helm template` knows no kinds, and Argo CD knows them all. */ -}}
{{- $knowsKinds := .Capabilities.APIVersions.Has "apiextensions.k8s.io/v1/CustomResourceDefinition" -}}
{{- $isOpen := and .Values.installCRDs $v.keepInstalledFields $knowsKinds (include "coffer.isBlind" .) -}}
{{- $unprotected := list -}}
{{- $omitted := list -}}
{{- range $path, $_ := $files -}}
{{- $groupAndPlural := base $path | trimSuffix ".yaml" | splitList "_" -}}
{{- if and $.Values.installCRDs (dig (last $groupAndPlural) true $wanted) -}}
{{- $crd := $.Files.Get $path | fromYaml -}}
{{- $_ := set $crd.metadata "annotations" $annotations -}}
{{- $versions := $crd.spec.versions -}}
{{- $installed := dict -}}
{{- if or $v.keepInstalledFields $v.checkOnUpgrade -}}
{{- $installed = lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $crd.metadata.name -}}
{{- end -}}
{{- $isServed := $.Capabilities.APIVersions.Has (printf "%s/v1beta1/%s" $crd.spec.group $crd.spec.names.kind) -}}
{{- range dig "spec" "versions" list $installed }}{{ $isServed = or $isServed (and .served (eq .name "v1beta1")) }}{{ end -}}
{{- if and (kindIs "bool" $v.unsafeServeV1Beta1 | ternary $v.unsafeServeV1Beta1 $isServed) (eq (last $versions).name "v1beta1") -}}
{{- $_ := set (last $versions) "schema" (include "coffer.withOldDefaults" (first $versions).schema | fromJson) -}}
{{- /* The API server rejects versions that have equal schemas but other selectable fields. */ -}}
{{- $_ := set (last $versions).schema.openAPIV3Schema "description" "A deprecated name for v1." -}}
{{- $_ := set (last $versions) "additionalPrinterColumns" (first $versions).additionalPrinterColumns -}}
{{- $_ := set (last $versions) "served" true -}}
{{- end -}}
{{- /* If this release fails before it reaches the CRD, the next upgrade or rollback deletes it. */ -}}
{{- if and $installed $v.checkOnUpgrade (ne (dig "metadata" "annotations" $keep "" $installed) "keep") -}}
{{- $unprotected = append $unprotected $crd.metadata.name -}}
{{- end -}}
{{- if $v.keepInstalledFields -}}
{{- include "coffer.keepInstalledFields" (dict "crd" $crd "installed" $installed "isOpen" $isOpen "root" $) -}}
{{- end }}
---
{{ toYaml $crd }}
{{- else if and $.Release.IsUpgrade $v.checkOnUpgrade -}}
{{- $name := reverse $groupAndPlural | join "." -}}
{{- if include "coffer.wouldDelete" (list $ (lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $name)) -}}
{{- fail (printf "this upgrade would delete the CRD %s and the Secrets of its objects: upgrade once with installCRDs and all crds.create* values on" $name) -}}
{{- end -}}
{{- else if $v.checkOnUpgrade -}}
{{- if include "coffer.servedVersions" (list $ (first $groupAndPlural) (include "coffer.kindOf" ($.Files.Get $path))) | fromJsonArray -}}
{{- $omitted = append $omitted (reverse $groupAndPlural | join ".") -}}
{{- end -}}
{{- end -}}
{{- end }}
{{- if and $omitted (or .Values.createOperator .Values.installCRDs) (include "coffer.isBlind" .) -}}
{{- fail (printf "installCRDs or a crds.create* value leaves out CRDs that the cluster has, and pruning them would delete their objects and Secrets. With Helm, use --dry-run=server. With Argo CD, set crds.checkOnUpgrade=false after you have run: kubectl annotate --overwrite crd %s %s=Prune=false %s=keep" (join " " $omitted) $argo $keep) -}}
{{- end }}
{{- if $unprotected -}}
{{- fail (printf "if this release fails, undoing it could delete these CRDs and the Secrets of their objects. Unless they are to stay outside it (installCRDs=false), first run: kubectl annotate crd %s helm.sh/resource-policy=keep" (join " " $unprotected)) -}}
{{- end }}
