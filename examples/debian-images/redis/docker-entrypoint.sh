#!/bin/sh
# Starts the server as the user redis, with its data in /data. Options are passed to the server. Any other command
# runs unchanged.
set -e
case $1 in -* | *.conf) set -- redis-server "$@" ;; esac
if [ "$1" != redis-server ]; then exec "$@"; fi

if [ "$(id -u)" -eq 0 ]; then
  find . ! -user redis -exec chown redis: {} +
  exec setpriv --reuid redis --regid redis --init-groups "$0" "$@"
fi
exec "$@" --protected-mode no
