#!/bin/bash
# The part of run.sh that runs in private namespaces. It starts a Docker daemon and runs the
# command in a container. Usage: docker.sh [DOCKER RUN OPTIONS] -- COMMAND...
set -euo pipefail
cache=$SKEIN_CONTAINER_PLACE
options=()
while [ "$1" != -- ]; do
  options+=("$1")
  shift
done
shift

ip link set lo up
# Otherwise dockerd would use the socket of this machine's containerd, even a stale one.
mount -t tmpfs tmpfs /run
export DOCKER_HOST=unix://$cache/docker.sock
rm -f "$cache/docker.sock" "$cache/pid"
dockerd --data-root "$cache/data" --exec-root "$cache/exec" -H "$DOCKER_HOST" -p "$cache/pid" \
  --bridge=none --iptables=false --ip6tables=false >"$cache/log" 2>&1 9>&- &
daemon=$!
finish() {
  docker rm -f skein >/dev/null 2>&1 || true
  kill "$daemon" 2>/dev/null || true
  wait "$daemon" 2>/dev/null || true
}
trap finish EXIT
until docker version >/dev/null 2>&1; do
  kill -0 "$daemon" 2>/dev/null || { cat "$cache/log" >&2; exit 1; }
  sleep 0.2
done
docker rm -f skein >/dev/null 2>&1 || true

image=skein-debian
docker image inspect "$image" >/dev/null 2>&1 || docker import - "$image" <"$cache/debian.tar" >/dev/null
docker run --name skein --network none "${options[@]}" \
  -v "$cache/work/source.tar:/source.tar:ro" -v "$SKEIN_CONTAINER_TOOLS:/usr/local:ro" \
  -v "$SKEIN_CONTAINER_PACKAGES:/npm:ro" -e CI="${CI:-}" -e npm_config_offline=true "$image" \
  sh -c 'cp -r /npm ~/.npm && mkdir ~/skein && cd ~/skein && tar -xf /source.tar && exec "$@"' sh "$@"
