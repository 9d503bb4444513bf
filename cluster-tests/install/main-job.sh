# Runs Skein's main job with the `skein` on PATH: starts three nodes, deploys a service, kills the
# leader and waits for the recovery. The first argument is an archive of the image web:1.
set -euo pipefail
work=$(mktemp -d)
declare -A pids

on() { skein --host "unix://$work/node$1/skein.sock" "${@:2}"; }

wait_for() { # wait_for DESCRIPTION COMMAND...
  local deadline=$((SECONDS + 120))
  until "${@:2}" >/dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || { echo "timed out waiting for $1" >&2; return 1; }
    sleep 0.5
  done
}

# Prints the number of the node that leads, according to node $1.
leader() {
  on "$1" node ls --format '{{.Hostname}} {{.ManagerStatus}}' | sed -n 's/^node\(.\) Leader$/\1/p' | grep .
}

# Whether node $1 sees three running replicas on nodes whose names match $2.
has_replicas() {
  local tasks
  tasks=$(on "$1" service ps --filter desired-state=running --format '{{.Node}} {{.CurrentState}}' web)
  [ "$(grep -c "^$2 Running" <<<"$tasks")" = 3 ]
}

finish() {
  local status=$?
  [ $status = 0 ] || tail -n 20 "$work"/*.log >&2
  for node in "${!pids[@]}"; do skein daemon --data-dir "$work/node$node" --purge 2>/dev/null || status=1; done
  rm -rf "$work"
  exit $status
}
trap finish EXIT

for node in 1 2 3; do
  skein daemon --data-dir "$work/node$node" --hostname "node$node" --listen-addr "127.0.0.$node:2377" \
    --registry-listen off --offline >"$work/node$node.log" 2>&1 &
  pids[$node]=$!
  disown
done
for node in 1 2 3; do wait_for "node$node to start" on $node info; done
on 1 swarm init >/dev/null
token=$(on 1 swarm join-token --quiet manager)
for node in 2 3; do on $node swarm join --token "$token" 127.0.0.1:2377; done
on 1 image load --input "$1"
on 1 service create --detach --name web --replicas 3 --publish 8080:80 --restart-delay 1s web:1 >/dev/null
wait_for 'three replicas' has_replicas 1 'node.'

killed=$(leader 1)
on 1 service ps --format '{{.Node}}' web | grep -x "node$killed" >/dev/null
kill -KILL "${pids[$killed]}"
echo "killed the leader, node$killed"
survivor=$((killed % 3 + 1))
wait_for "the replica on node$killed to be replaced" has_replicas $survivor "node[^$killed]"
elected=$(leader $survivor)
[ "$elected" != "$killed" ]
echo "the new leader is node$elected"
on $survivor service ps --format 'table {{.Name}}\t{{.Node}}\t{{.DesiredState}}\t{{.CurrentState}}' web
for node in 1 2 3; do
  [ $node = "$killed" ] || curl -sf --max-time 5 --retry 10 --retry-all-errors "http://127.0.0.$node:8080/"
done
