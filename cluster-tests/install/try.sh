# Runs on the minimal Debian. It installs Skein using the method given as the first argument, runs
# a service, uninstalls Skein and lists any leftover files. The npm package also runs main-job.sh,
# and so does every file of a release.
set -euo pipefail
cd /root
touch /installed

started=$(date +%s)
case $1 in
  npm)
    npm install --global --prefix /opt/skein /given/skein-*.tgz
    mkdir project
    (cd project && npm install /given/skein-*.tgz && npx skein --version && rm -r /root/project)
    ;;
  git) npm install --global --prefix /opt/skein --allow-git=all git+file:///given/skein.git ;;
  executable)
    # The executable must run without the libraries that Node itself needs.
    dpkg --purge libatomic1 >/dev/null
    mkdir -p /opt/skein/bin
    cp /given/skein /opt/skein/bin/skein
    ;;
  debian)
    apt-get install -qq /given/skein.deb >/dev/null
    getent group skein skein-readers >/dev/null
    zgrep -q 'skein service create' /usr/share/man/man1/skein.1.gz
    . /usr/share/bash-completion/completions/skein
    COMP_WORDS=(skein service cr) COMP_CWORD=2
    _skein
    [ "${COMPREPLY[*]}" = create ]
    # Record the readiness notification that systemd would wait for.
    cat >/usr/bin/systemd-notify <<'SCRIPT'
#!/bin/sh
echo "$NOTIFY_SOCKET $*" >/run/notified
SCRIPT
    chmod +x /usr/bin/systemd-notify
    export NOTIFY_SOCKET=/run/notify
    ;;
esac
PATH=/opt/skein/bin:$PATH
echo "installed in $(($(date +%s) - started)) s"
skein --version
if [[ $1 == @(npm|git) || -f /given/SHA256SUMS ]]; then
  env -u NOTIFY_SOCKET bash /given/main-job.sh /given/web.tar
fi

skein daemon --offline --ui-addr 127.0.0.1:9443 >/root/daemon.log 2>&1 &
daemon=$!
trap 'status=$?; [ $status = 0 ] || tail -20 /root/daemon.log >&2; kill $daemon 2>/dev/null || true; exit $status' EXIT
timeout 60 sh -c 'until curl -sf --unix-socket /run/skein/skein.sock http://skein/_ping >/dev/null; do sleep 0.2; done'
skein info | grep -E 'Version|Balancer|Executor' || true
skein swarm init >/dev/null
skein image load --input /given/web.tar
skein service create --name web --replicas 2 --publish 8080:80 web:1
curl -sf --retry 10 --retry-connrefused http://127.0.0.1:8080/
curl -sf --cacert /var/lib/skein/ui-certificate.pem https://127.0.0.1:9443/ | grep '/assets/main-' >/dev/null

[ "$1" != debian ] || grep -qx '/run/notify --ready' /run/notified
# The Debian package does this itself when it is purged.
[ "$1" = debian ] || skein daemon --purge
case $1 in
  npm | git) npm uninstall --global --prefix /opt/skein skein ;;
  executable) rm /opt/skein/bin/skein ;;
  debian)
    apt-get purge -qq skein >/dev/null
    ! getent group skein
    ;;
esac
wait "$daemon" || true
echo 'left on the machine:'
# Ignore npm's own files.
find / -xdev -newer /installed -not -type d -not -path '/npm/*' -not -path '/tmp/node-compile-cache/*' |
  sed 's#\(/skein/compiled/\).*#\1#' | uniq
