# a container that exceeds its memory limit is reported as killed for that reason
skein run --name greedy --network none --memory 16m hello:1 dd if=/dev/zero of=/dev/null bs=64M count=1 || true
is "$(api /containers/greedy/json | jq -r '.State | "\(.ExitCode) \(.OOMKilled)"')" '137 true'
api /containers/greedy -X DELETE
