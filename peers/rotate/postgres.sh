#!/bin/sh
# Creates a database and becomes its server. The superuser is `postgres`, with the password `administrator`.
#
#     postgres.sh FILES DIRECTORY ADDRESS PORT
#
# FILES is the root of an installation, and DIRECTORY a temporary directory, which may have the `data` of another
# server. The log has each login and each change of a role, after the Unix time and the user.
set -eu
files=$1 directory=$2 address=$3 port=$4 user=
printf administrator >"$directory/password"
if [ "$(id -u)" = 0 ]; then
    # PostgreSQL needs an unprivileged user, who may not be able to read root's cache.
    cp -R "$files/." "$directory/files"
    chown -R nobody "$directory"
    files=$directory/files user="setpriv --reuid=nobody --regid=nogroup --clear-groups"
fi
cd "$directory"
programs=$(dirname "$(find "$files/" -name initdb)")
LD_LIBRARY_PATH=$(printf %s: "$files"/usr/lib/*-linux-gnu "$files"/lib/*-linux-gnu)
export LD_LIBRARY_PATH="${LD_LIBRARY_PATH%:}" LC_ALL=C
[ -d data ] || $user "$programs/initdb" --no-sync --username=postgres --pwfile=password --auth=scram-sha-256 data >/dev/null
echo "host all all samenet scram-sha-256" >data/pg_hba.conf
exec $user "$programs/postgres" -D data -h "$address" -p "$port" -k "" -F -c jit=off -c shared_buffers=16MB \
    -c log_connections=on -c log_statement=ddl -c log_line_prefix="%n [%u] "
