#!/bin/sh
# Runs a command in a User Mode Linux guest, after adapting the guest to the daemon tests.
set -e

# Containers cannot use the guest's other files, which are on an overlay file system.
truncate --size 8G /disk
mkfs.ext4 -q /disk
mount -o loop,discard /disk /mnt
chmod 1777 /mnt
export TMPDIR=/mnt

# procps 4.0.2 fails unless /proc/cpuinfo ends with an empty line. Only ps may see the mount, because a covered /proc
# cannot be mounted again in a user namespace.
{ cat /proc/cpuinfo; echo; } >/etc/cpuinfo
cat >/usr/local/sbin/ps <<'SCRIPT'
#!/bin/sh
exec unshare --mount sh -c 'mount --bind /etc/cpuinfo /proc/cpuinfo && exec /usr/bin/ps "$@"' ps "$@"
SCRIPT

# gVisor hangs on this kernel. Its tests are skipped with this reason.
cat >/usr/local/sbin/runsc <<'SCRIPT'
#!/bin/sh
echo 'gVisor does not run in User Mode Linux' >&2
exit 1
SCRIPT

chmod +x /usr/local/sbin/ps /usr/local/sbin/runsc
exec "$@"
