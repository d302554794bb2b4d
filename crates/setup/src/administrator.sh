#!/bin/sh
# Creates the Secret of Coffer's administrator with a random password, unless it exists, and runs the SQL file of the
# same name with that password. The arguments are the server's client, logged in as a superuser. It can run again.
set -eu
if [ $# -eq 0 ]; then
    echo "usage: sh $0 CLIENT [ARGUMENT...]" >&2
    exit 2
fi
namespace=@NAMESPACE@
secret=@SECRET@

existing=$(kubectl -n "$namespace" get secret "$secret" --ignore-not-found -o name)
if [ -z "$existing" ]; then
    random=$(od -An -N16 -tx1 /dev/urandom)
    printf '%s_aZ9' "$random" | tr -d ' \n' |
        kubectl -n "$namespace" create secret generic "$secret" \
            --from-literal=username=@ACCOUNT@ --from-file=password=/dev/stdin
fi
@ANNOTATION@
# The SQL decodes the base64.
password=$(kubectl -n "$namespace" get secret "$secret" -o 'jsonpath={.data.password}')
: "${password:?the Secret has no key password}"
{
    printf "@ASSIGNMENT@\n" "$password"
    cat "${0%.sh}.sql"
} | "$@"
