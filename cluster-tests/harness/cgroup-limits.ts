/**
 * A shell script that prints the limits of the container that it runs in, in the same form on
 * cgroup v1 and v2. `swap` does not include the memory, and device numbers are left out.
 */
export const PRINT_LIMITS = String.raw`
  cd /sys/fs/cgroup
  if [ -e cgroup.controllers ]; then
    memory=$(cat memory.max) swap=$(cat memory.swap.max) pids=$(cat pids.max) cpu=$(cat cpu.max)
    io=$(tr ' ' '\n' <io.max | grep '=[0-9]')
  else
    memory=$(cat memory/memory.limit_in_bytes) total=$(cat memory/memory.memsw.limit_in_bytes)
    swap=$((total - memory)) pids=$(cat pids/pids.max)
    [ $total -lt 1000000000000000 ] || swap=max
    [ $memory -lt 1000000000000000 ] || memory=max
    cpu="$(sed s/-1/max/ cpu/cpu.cfs_quota_us) $(cat cpu/cpu.cfs_period_us)"
    io=$(for pair in rbps:read_bps wbps:write_bps riops:read_iops wiops:write_iops; do
      echo $pair | { IFS=: read -r key name; sed "s/.* /$key=/" blkio/blkio.throttle.$name"_device"; }
    done)
  fi
  echo memory=$memory swap=$swap pids=$pids cpu=$cpu $io
`
