# Runs in a minimal Debian booted with systemd and with the Skein package installed. It checks that
# restarts, upgrades and package removal leave the containers running until the package is purged.
set -euo pipefail
cd /root
socket=/run/skein/skein.sock

log() { echo "$(cut -d. -f1 /proc/uptime) s: $*"; }
# Lists the processes of all tasks, including their monitors.
processes() { cat /sys/fs/cgroup/skein.slice/*.scope/*/cgroup.procs | sort -n | tr '\n' ' '; }
assert_unchanged() {
  [ "$(processes)" = "$first" ] || { echo "$1: expected processes $first, found $(processes)" >&2; exit 1; }
  log "$1: processes unchanged"
}
serves() { curl -sf --max-time 60 --retry 10 --retry-connrefused http://127.0.0.1:8080/ >/dev/null; }
trap 'status=$?; [ $status = 0 ] || journalctl --no-pager --unit skein | tail -40 >&2; exit $status' EXIT

# The boot has already started the unit. This waits until it is ready.
systemctl start skein
log "ready: $(skein --version)"
skein swarm init --offline >/dev/null
skein image load --input /given/web.tar
skein service create --name web --replicas 2 --publish 8080:80 web:1 >/dev/null
first=$(processes)
serves
curl -sf --unix-socket /var/run/docker.sock http://skein/_ping >/dev/null
assert_unchanged 'service create'
for directory in /var/lib/skein/tasks/*; do
  task=${directory##*/}
  pid=$(cat "$directory/pid")
  grep -qx 'docker-default (enforce)' "/proc/$pid/attr/current"
  grep -qx "0::/skein.slice/skein-$task.scope/$task" "/proc/$pid/cgroup"
done

systemctl restart skein
assert_unchanged restart
systemctl restart skein
assert_unchanged 'second restart'
dpkg --install /given/next.deb >/dev/null
systemctl is-active --quiet skein
serves
assert_unchanged upgrade

dpkg --remove skein
assert_unchanged removal
dpkg --purge skein >/dev/null
for path in /var/lib/skein /etc/default/skein /sys/fs/cgroup/skein.slice /var/run/docker.sock; do
  [ ! -e $path ] && [ ! -L $path ] || { echo "purged, but $path still exists" >&2; exit 1; }
done
log 'purged'
