{{- /*
Adds to the schema `ours` the fields and enumerated values of `theirs`, which is a part of the schema `parent`.
A parent that keeps unknown fields accepts anything in a part that it lacks. `--install-crds` follows the same rules.
*/ -}}
{{- define "coffer.widen" -}}
{{- $open := "x-kubernetes-preserve-unknown-fields" -}}
{{- $ours := .ours -}}
{{- $theirs := .theirs | default (pick .parent $open) -}}
{{- if $theirs -}}
{{- if and $ours.enum $theirs.enum -}}
{{- $_ := set $ours "enum" (concat $ours.enum $theirs.enum | uniq) -}}
{{- end -}}
{{- if $ours.items -}}
{{- include "coffer.widen" (dict "ours" $ours.items "theirs" $theirs.items "parent" $theirs) -}}
{{- else if $ours.additionalProperties -}}
{{- include "coffer.widen" (dict "ours" $ours.additionalProperties "theirs" $theirs.additionalProperties "parent" $theirs) -}}
{{- else if eq (get $ours "type") "object" -}}
{{- $fields := $theirs.properties | default dict -}}
{{- range $name, $inner := $ours.properties -}}
{{- include "coffer.widen" (dict "ours" $inner "theirs" (get $fields $name) "parent" $theirs) -}}
{{- end -}}
{{- if get $theirs $open -}}
{{- $_ := set $ours $open true -}}
{{- end -}}
{{- range $name, $inner := $fields -}}
{{- $known := $ours.properties | default dict -}}
{{- if not (hasKey $known $name) -}}
{{- $_ := set $ours "properties" (set $known $name (deepCopy $inner)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /*
Widens `crd` by the `installed` one, because the API server drops from each object the fields that its CRD lacks.
Its other served versions stay too.
Argo CD tells a chart which kinds exist, but lets it read nothing. A CRD of ESO may then have any field, and
`isOpen` makes that so from the first sync on, so that the second has nothing to change. Coffer's own kinds stay strict.
*/ -}}
{{- define "coffer.keepInstalledFields" -}}
{{- $crd := .crd -}}
{{- $installed := .installed -}}
{{- $discovered := include "coffer.servedVersions" (list .root $crd.spec.group $crd.spec.names.kind) | fromJsonArray -}}
{{- $roots := list -}}
{{- range dig "spec" "versions" list $installed -}}
{{- if .served -}}
{{- $roots = append $roots .schema.openAPIV3Schema -}}
{{- end -}}
{{- end -}}
{{- $generators := dig "schema" "openAPIV3Schema" "properties" "spec" "properties" "generator" "properties" dict (first $crd.spec.versions) -}}
{{- $strict := dict -}}
{{- if and (not $installed) (or $discovered .isOpen) (hasSuffix "external-secrets.io" $crd.spec.group) -}}
{{- $roots = list (dict "x-kubernetes-preserve-unknown-fields" true) -}}
{{- $strict = pick $generators "accessKeySpec" "databaseLoginSpec" "httpCredentialSpec" | deepCopy -}}
{{- end -}}
{{- /* ESO 0.16 depends on its defaults, and may return. Without the installed CRD, only v1beta1 hints at it. */ -}}
{{- $current := first $crd.spec.versions -}}
{{- $isOld := and (not $installed) (has "v1beta1" $discovered) -}}
{{- range dig "spec" "versions" list $installed -}}
{{- $isOld = or $isOld (and (eq .name $current.name) (contains `"decodingStrategy":{"default"` (toJson .schema))) -}}
{{- end -}}
{{- if $isOld -}}
{{- $_ := set $current "schema" (include "coffer.withOldDefaults" $current.schema | fromJson) -}}
{{- end -}}
{{- range $version := $crd.spec.versions -}}
{{- range $root := ternary $roots list $version.served -}}
{{- range $part, $ours := pick $version.schema.openAPIV3Schema.properties "spec" "status" -}}
{{- include "coffer.widen" (dict "ours" $ours "theirs" (dig "properties" $part dict $root) "parent" $root) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- range $name, $schema := $strict }}{{ $_ := set $generators $name $schema }}{{ end -}}
{{- $names := list -}}
{{- range $crd.spec.versions }}{{ $names = append $names .name }}{{ end -}}
{{- $others := dig "spec" "versions" list $installed -}}
{{- range $installed | empty | ternary $discovered list -}}
{{- $others = append $others (merge (dict "name" .) (first $crd.spec.versions)) -}}
{{- end -}}
{{- range $others -}}
{{- if and .served (not (has .name $names)) -}}
{{- $_ := set $crd.spec "versions" (append $crd.spec.versions (set (deepCopy .) "storage" false)) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes (list ROOT GROUP KIND), and gives as a JSON list the versions in which the cluster serves that kind. */}}
{{- define "coffer.servedVersions" -}}
{{- $versions := list -}}
{{- range (first .).Capabilities.APIVersions -}}
{{- if and (eq (base .) (last $)) (eq (dir (dir .)) (index $ 1)) }}{{ $versions = append $versions (base (dir .)) }}{{ end -}}
{{- end -}}
{{- uniq $versions | toJson -}}
{{- end -}}

{{/* Takes the text of a CRD. */}}
{{- define "coffer.kindOf" }}{{ regexFind `(?m)^    kind: \w+$` . | trimPrefix "    kind: " }}{{ end -}}

{{/*
Not empty if the chart cannot read the cluster, as under Argo CD, where every sync looks like a first install.
Helm itself lists the Secrets of this namespace, so the question needs no further permission.
*/}}
{{- define "coffer.isBlind" -}}
{{- if not (lookup "v1" "Secret" .Release.Namespace "") }}true{{ end -}}
{{- end -}}

{{/* Takes (list ROOT CRD). Not empty if Helm deletes the installed CRD once this release no longer has it. */}}
{{- define "coffer.wouldDelete" -}}
{{- $release := (first .).Release -}}
{{- $live := last . | dig "metadata" "annotations" dict -}}
{{- $ours := and (eq (get $live "meta.helm.sh/release-name") $release.Name) (eq (get $live "meta.helm.sh/release-namespace") $release.Namespace) -}}
{{- if and $ours (ne (get $live "helm.sh/resource-policy") "keep") }}true{{ end -}}
{{- end -}}

{{/*
Takes (list ROOT FILES). Fails if the release would lose the CRD of a kind that only a newer ESO has. All CRDs are
listed only if discovery shows such a kind. Without a cluster to read, as under Argo CD, it may belong to the release.
*/}}
{{- define "coffer.checkOtherCRDs" -}}
{{- $root := first . -}}
{{- $known := list -}}
{{- range $path, $_ := last . -}}
{{- $known = append $known (include "coffer.kindOf" ($root.Files.Get $path)) -}}
{{- end -}}
{{- $others := list -}}
{{- range $root.Capabilities.APIVersions -}}
{{- if and (regexMatch `^(generators\.)?external-secrets\.io/[^/]+/[^/]+$` .) (not (has (base .) $known)) -}}
{{- $others = append $others (base .) -}}
{{- end -}}
{{- end -}}
{{- if and $others (or $root.Values.installCRDs $root.Release.IsUpgrade (and $root.Values.createOperator (include "coffer.isBlind" $root))) -}}
{{- $installed := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" "" -}}
{{- if not $installed -}}
{{- fail (printf "this chart lacks the CRDs of %s, and pruning them would delete their objects: annotate them with argocd.argoproj.io/sync-options=Prune=false and helm.sh/resource-policy=keep, then set crds.checkOnUpgrade=false" (uniq $others | join ", ")) -}}
{{- end -}}
{{- $lost := list -}}
{{- range $installed.items -}}
{{- if and (has .spec.names.kind $others) (hasSuffix "external-secrets.io" .spec.group) (include "coffer.wouldDelete" (list $root .)) -}}
{{- $lost = append $lost .metadata.name -}}
{{- end -}}
{{- end -}}
{{- if $lost -}}
{{- fail (printf "this upgrade would delete CRDs that this chart lacks, with their objects. To keep them, run: kubectl annotate crd %s helm.sh/resource-policy=keep" (join " " $lost)) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes a schema, and gives it as JSON with the defaults of v1beta1 and of ESO 0.16. */}}
{{- define "coffer.withOldDefaults" -}}
{{- $schema := toJson . -}}
{{- range $field, $default := dict "conversionStrategy" "Default" "decodingStrategy" "None" "metadataPolicy" "None" -}}
{{- $schema = replace (printf `%q:{` $field) (printf `%q:{"default":%q,` $field $default) $schema -}}
{{- end -}}
{{- $schema -}}
{{- end -}}
