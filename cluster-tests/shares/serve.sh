#!/bin/sh
# Starts the kernel's NFS server and Samba on loopback. Run it only in a guest, because it modifies
# system files. Usage: serve.sh ROOT, where ROOT holds the unpacked packages.
#
# NFS exports /srv as `:/`, which contains /srv/site. Samba exports /srv/share as `share`.
set -eu
root=$1
for folder in usr etc var; do cp -a "$root/$folder/." "/$folder/"; done
for folder in sbin lib; do [ ! -d "$root/$folder" ] || cp -a "$root/$folder/." "/usr/$folder/"; done
ldconfig
echo '127.0.0.1 nas' >>/etc/hosts
mount -t tmpfs tmpfs /srv
mkdir -p /srv/site /srv/share
echo served >/srv/site/file
echo shared >/srv/share/file

mkdir -p /var/lib/nfs/v4recovery
touch /var/lib/nfs/etab /var/lib/nfs/rmtab /etc/exports
modprobe nfsd
mount -t nfsd nfsd /proc/fs/nfsd
exportfs -o rw,fsid=0,no_root_squash,insecure,no_subtree_check 127.0.0.1:/srv
rpc.mountd --no-nfs-version 2 --no-nfs-version 3
rpc.nfsd --no-nfs-version 3 --grace-time 10 2
# End the grace period early, since no client has state to reclaim.
echo Y >/proc/fs/nfsd/v4_end_grace

mkdir -p /run/samba /var/log/samba /var/lib/samba/private
cat >/run/smb.conf <<CONFIGURATION
[global]
  server role = standalone
  interfaces = lo
  bind interfaces only = yes
  smb ports = 445
  disable netbios = yes
  load printers = no
[share]
  path = /srv/share
  read only = no
CONFIGURATION
printf 'secret\nsecret\n' | smbpasswd -c /run/smb.conf -a -s root
smbd --daemon --configfile=/run/smb.conf
