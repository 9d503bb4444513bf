#!/bin/sh
# Initializes the database if the volume is empty, then starts the server as the user postgres. Options are passed to
# the server. Any other command runs unchanged.
set -e
PATH=$PATH:$(echo /usr/lib/postgresql/*/bin)
case $1 in -*) set -- postgres "$@" ;; esac
if [ "$1" != postgres ]; then exec "$@"; fi

volume=$(dirname "$PGDATA")
if [ "$(id -u)" -eq 0 ]; then
  chown postgres: "$volume"
  install -d -o postgres -g postgres -m 2775 /run/postgresql
  exec setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
fi
if [ ! -d "$PGDATA" ]; then
  if [ -n "${POSTGRES_PASSWORD_FILE:-}" ]; then POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE"); fi
  # Initialize under a temporary name and rename after syncing, so that a power failure cannot leave a partial database.
  rm -rf "$PGDATA.new"
  initdb --pgdata "$PGDATA.new" --encoding UTF8 --auth-local trust --auth-host scram-sha-256 --pwfile /dev/stdin <<PASSWORD
${POSTGRES_PASSWORD:?set POSTGRES_PASSWORD or POSTGRES_PASSWORD_FILE for the user postgres}
PASSWORD
  echo 'host all all all scram-sha-256' >>"$PGDATA.new/pg_hba.conf"
  sync "$PGDATA.new/pg_hba.conf"
  mv "$PGDATA.new" "$PGDATA"
  sync "$volume"
fi
exec "$@" -c listen_addresses='*'
