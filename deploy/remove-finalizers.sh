#!/bin/sh
# Removes the finalizers that Coffer and ESO 2.9 set but ESO 0.16 never removes. Stop Coffer first.
# Arguments such as --context are passed to kubectl. See docs/migration.md.
set -eu

template='{{range $object := .items}}{{range $index, $finalizer := .metadata.finalizers -}}
{{$index}} {{$finalizer}} {{$object.metadata.name}} {{or $object.metadata.namespace "default"}}
{{end}}{{end}}'

group=external-secrets.io
for resource in externalsecrets.$group clusterexternalsecrets.$group secretstores.$group \
    clustersecretstores.$group namespaces; do
    finalizers=$(kubectl "$@" get "$resource" --all-namespaces -o go-template="$template")
    # Highest index first, so that the remaining indexes stay valid.
    printf '%s\n' "$finalizers" | sort -rn | while read -r index finalizer name namespace; do
        case $finalizer in
        externalsecrets.external-secrets.io/* | secretstore.externalsecrets.io/finalizer)
            path="\"path\": \"/metadata/finalizers/$index\""
            kubectl "$@" patch "$resource" "$name" --namespace "$namespace" --type json \
                --patch "[{\"op\": \"test\", $path, \"value\": \"$finalizer\"}, {\"op\": \"remove\", $path}]"
            ;;
        esac
    done
done
