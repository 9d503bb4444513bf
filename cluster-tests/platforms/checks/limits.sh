# memory, swap, CPU and process limits reach the cgroup
skein run --detach --name limited --memory 32m --memory-swap 48m --cpus 0.5 --pids-limit 20 hello:1
cgroup=$(cgroup_of limited)
is "$cgroup" '/sys/fs/cgroup/skein.slice/*.scope/*'
is "$(<"$cgroup/memory.max")" $((32 << 20))
is "$(<"$cgroup/memory.swap.max")" $((16 << 20))
is "$(<"$cgroup/cpu.max")" '50000 100000'
is "$(<"$cgroup/pids.max")" 20
is "$(api '/containers/limited/stats?stream=0&one-shot=1' | jq .memory_stats.limit)" $((32 << 20))
api '/containers/limited?force=1' -X DELETE
