# a container that reaches its CPU limit shows that in its stats, and systemd knows its ID
id=$(skein run --detach --network none --cpus 0.05 hello:1 sh -c 'while :; do :; done')
is_throttled() {
  api "/containers/$id/stats?stream=0&one-shot=1" | jq -e '.cpu_stats.throttling_data | all(. > 0)'
}
eventually is_throttled
is "$(systemctl show --value --property Description "skein-$id.scope")" "Skein container ${id:0:12}"
api "/containers/$id?force=1" -X DELETE
