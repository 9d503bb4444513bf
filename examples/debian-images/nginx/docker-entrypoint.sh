#!/bin/sh
# Runs any scripts that a derived image or a mount provides in /docker-entrypoint.d, then starts the server.
set -e
for script in /docker-entrypoint.d/*.sh; do
  [ ! -x "$script" ] || "$script"
done
exec "$@"
