#!/bin/bash
# The part of run.sh that runs in private namespaces. It starts a Docker daemon and runs the
# command in a container. Usage: docker.sh [DOCKER RUN OPTIONS] -- COMMAND...
set -euo pipefail
place=$SKEIN_CONTAINER_PLACE
options=()
while [ "$1" != -- ]; do
  options+=("$1")
  shift
done
shift

ip link set lo up
export DOCKER_HOST=unix://$place/docker.sock
rm -f "$place/docker.sock" "$place/pid"
dockerd --data-root "$place/data" --exec-root "$place/exec" -H "$DOCKER_HOST" -p "$place/pid" \
  --bridge=none --iptables=false --ip6tables=false >"$place/log" 2>&1 9>&- &
daemon=$!
finish() {
  docker rm -f skein >/dev/null 2>&1 || true
  kill "$daemon" 2>/dev/null || true
  wait "$daemon" 2>/dev/null || true
}
trap finish EXIT
until docker version >/dev/null 2>&1; do
  kill -0 "$daemon" 2>/dev/null || { cat "$place/log" >&2; exit 1; }
  sleep 0.2
done
docker rm -f skein >/dev/null 2>&1 || true

image=skein-debian
docker image inspect "$image" >/dev/null 2>&1 || docker import - "$image" <"$place/debian.tar" >/dev/null
docker run --name skein --network none "${options[@]}" \
  -v "$place/work/source.tar:/source.tar:ro" -v "$SKEIN_CONTAINER_TOOLS:/usr/local:ro" \
  -v "$SKEIN_CONTAINER_PACKAGES:/npm:ro" -e CI="${CI:-}" -e npm_config_offline=true "$image" \
  sh -c 'cp -r /npm ~/.npm && mkdir ~/skein && cd ~/skein && tar -xf /source.tar && exec "$@"' sh "$@"
