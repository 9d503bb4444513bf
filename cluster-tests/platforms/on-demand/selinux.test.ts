/** Runs containers, services and builds on Debian 13 with SELinux in enforcing mode. */
import test from 'ava'
import { DebianGuest } from '../debian/debian-guest.ts'
import { debianTest } from '../debian/debian-test.ts'
import { GuestNetwork } from '../debian/network.ts'
import { SELINUX_OPTIONS, enforceSelinux } from '../debian/selinux.ts'

const PRELUDE = `
  is "$(getenforce)" Enforcing
  run() { skein run --rm --network none "$@"; }
  label() { run "$@" hello:1 cat /proc/self/attr/current | tr -d '\\0'; }
  # fails PATTERN COMMAND...
  fails() { local output; if output=$("\${@:2}" 2>&1); then output=succeeded; fi; is "$output" "$1"; }
  CONTEXTS=/etc/selinux/default/contexts/lxc_contexts
  CONFINED='system_u:system_r:container_t:s0:c*,c*'`

const cleanup = new AsyncDisposableStack()
test.after.always(() => cleanup.disposeAsync())

let installed: Promise<DebianGuest> | undefined

async function install(): Promise<DebianGuest> {
  const network = cleanup.use(await GuestNetwork.create())
  const guest = cleanup.use(
    await DebianGuest.start(network, { kernel: 'built-uml', ...SELINUX_OPTIONS }),
  )
  await enforceSelinux(guest)
  await guest.installSkein()
  await guest.run('skein swarm init --offline')
  return guest
}

function check(title: string, script: string, afterReboot?: string): void {
  debianTest(title, async (t) => {
    const guest = await (installed ??= install())
    t.teardown(async () => {
      const { output } = await guest.try('dmesg --read-clear 2>&1 | grep "avc: *denied"')
      if (!t.passed) t.log(output)
    })
    await t.notThrowsAsync(guest.run(`${PRELUDE}\n${script}`))
    if (afterReboot === undefined) return
    await guest.reboot()
    await t.notThrowsAsync(guest.run(`${PRELUDE}\n${afterReboot}`))
  })
}

check(
  'containers are confined, unless they are privileged or in a namespace of the host',
  `is "$(api /info | jq -c .SecurityOptions)" '*name=selinux*'
  is "$(label)" "$CONFINED"
  is "$(label --security-opt label=level:s0:c1,c2 --security-opt label=user:system_u)" '*:s0:c1,c2'
  mkdir -p /srv/plain && echo text >/srv/plain/file
  fails '*Permission denied*' run -v /srv/plain:/data hello:1 cat /data/file
  for option in --privileged --pid=host --ipc=host --security-opt=label=disable; do
    is "$(run $option -v /srv/plain:/data hello:1 cat /data/file)" text
    is "$(label $option)" '*:spc_t:*'
  done`,
)

check(
  'a confined container has its input, terminal, init, health check, files and published port',
  `is "$(echo text | run --interactive --init --security-opt no-new-privileges hello:1 cat)" text
  is "$(run --tty hello:1 echo text)" 'text?'
  skein service create --detach --name web --publish 8080:80 --health-cmd true \\
    --health-interval 2s hello:1 httpd -f -h /etc
  eventually curl --fail --max-time 5 http://127.0.0.1:8080/hostname
  id=$(skein ps --quiet)
  is "$(api /containers/$id/json | jq -r '.State.Health.Status + .ProcessLabel')" "healthy$CONFINED"
  echo text >copied && skein cp copied $id:/
  is "$(echo more | skein exec --interactive $id cat /copied -)" text?more
  skein service rm web`,
)

check(
  'a container that joins the PID or IPC namespace of another gets its label',
  `skein run --detach --name first --network none hello:1 sleep 600
  expected=$(api /containers/first/json | jq -r .ProcessLabel)
  is "$expected" "$CONFINED"
  is "$(label --pid container:first)" "$expected"
  is "$(label --ipc container:first)" "$expected"
  is "$(skein exec first cat /proc/self/attr/current | tr -d '\\0')" "$expected"
  skein rm --force first`,
)

check(
  'z opens a directory to all containers, Z to one, and neither applies to a system directory',
  `mkdir -p /srv/shared /srv/private && echo text | tee /srv/shared/file >/srv/private/file
  is "$(run -v /srv/shared:/data:z hello:1 cat /data/file)" text
  is "$(run -v /srv/shared:/data hello:1 cat /data/file)" text
  is "$(run -v /srv/private:/data:ro,Z hello:1 cat /data/file)" text
  fails '*Permission denied*' run -v /srv/private:/data hello:1 cat /data/file
  ln -s /etc /srv/link
  fails '*relabeling of /etc is not allowed*' run -v /srv/link:/data:z hello:1 true
  is "$(stat -c %C /etc)" '*:etc_t:*'`,
)

check(
  "z and Z leave alone Skein's data, its socket and the files of the system",
  `run -v own:/data:z hello:1 mkdir /data/inner
  run -v /var/lib/skein/volumes/own/inner:/data:z hello:1 touch /data/file
  run -v own:/data:Z hello:1 touch /data/inner/file
  for path in /var/lib/skein/{volumes,swarm} /run/skein /etc/systemd/system /usr/lib/systemd; do
    before=$(stat -c %C $path)
    fails "*relabeling of $path is not allowed*" run -v $path:/data:ro,Z hello:1 true
    is "$(stat -c %C $path)" "$before"
  done
  before=$(stat -c %C /run/skein/skein.sock)
  for path in /var/run/docker.sock /run/skein/skein.sock; do
    run -v $path:/mounted:z hello:1 true
    is "$(stat -c %C /run/skein/skein.sock)" "$before"
  done`,
)

check(
  'running containers share the files that they create, except below a mount with Z',
  `mkdir /srv/both /srv/mine
  shared='--network none -v both:/volume -v /srv/both:/bind:z'
  skein run --detach --name writer $shared -v /srv/mine:/mine:Z hello:1 sleep 600
  skein run --detach --name reader $shared -v /srv/mine:/mine hello:1 sleep 600
  skein exec writer sh -ec 'for top in /volume /bind /mine; do
    mkdir $top/new; cd $top/new; echo one >file; ln -s file link; busybox mkfifo fifo; done'
  for top in /volume /bind; do
    is "$(skein exec reader sh -ec "cd $top/new; echo two >>link; cat file; rm fifo")" one?two
  done
  fails '*Permission denied*' skein exec reader cat /mine/new/file
  # The image cannot create a socket file, so ask the kernel which label one would get.
  exec 3<>/sys/fs/selinux/create
  printf '%s %s %s' "$(api /containers/writer/json | jq -r .ProcessLabel)" \\
    "$(stat -c %C /srv/both)" "$(cat /sys/fs/selinux/class/sock_file/index)" >&3
  is "$(tr -d '\\0' <&3)" '*:container_file_t:s0'
  skein rm --force writer reader`,
)

check(
  'relabelling ignores files that vanish, and reports other errors as a failure to start',
  `skein run --detach --name busy --network none -v busy:/data hello:1 sh -c \\
    'cd /data; while :; do mkdir -p a/b; touch $(seq 100) a/b/file; rm -r *; done'
  for _ in $(seq 8); do run -v busy:/data hello:1 true; done
  skein rm --force busy
  # with_chcon COMMAND: starts a container, and runs the command just before chcon labels its mount.
  with_chcon() {
    printf '#!/bin/bash\\n[ $1 != --no-dereference ] || %s\\nexec /usr/bin/chcon "$@"\\n' "$1" |
      install /dev/stdin /usr/local/bin/chcon
    directory=$(mktemp -d -p /srv) && touch $directory/gone $directory/kept
    run -v $directory:/data:z hello:1 cat /data/kept 2>&1 && echo started || echo "status $?"
    rm /usr/local/bin/chcon
  }
  is "$(with_chcon 'rm -f gone')" started
  is "$(with_chcon 'exec /missing')" '*SELinux relabeling failed*ENOENT*status 125'`,
)

check(
  'a volume is usable with files of any label, and correct labels are left alone',
  `run -v data:/data hello:1 sh -c 'echo one >/data/old'
  files=/var/lib/skein/volumes/data
  is "$(run -v data:/data hello:1 cat /data/old)" one
  changed=$(stat -c %z $files/old)
  # A copy from another node is assembled elsewhere, and then renamed into the volume.
  mkdir /var/lib/skein/staged && echo two >/var/lib/skein/staged/new
  mv /var/lib/skein/staged $files/
  is "$(run -v data:/data hello:1 sh -c 'echo three >>/data/staged/new && cat /data/staged/new')" two?three
  is "$(stat -c %z $files/old)" "$changed"
  skein volume backup data --output data.tar
  skein volume restore restored --input data.tar
  is "$(run -v restored:/data hello:1 sh -c 'touch /data/old && cat /data/old')" one`,
)

check(
  "a volume keeps the labels of a host's directory, and of a file system without labels",
  `mkdir /srv/bound && touch /srv/bound/file
  skein volume create --opt type=none --opt o=bind --opt device=/srv/bound bound
  run -v bound:/data hello:1 true
  is "$(stat -c %C /srv/bound/file)" '*:var_t:*'
  skein volume create --opt type=tmpfs --opt device=tmpfs \\
    --opt o=context=system_u:object_r:container_file_t:s0 fixed
  run -v fixed:/data:Z hello:1 touch /data/file`,
)

check(
  'the replicas of a stack share a mount with Z, and security_opt applies',
  `mkdir -p /srv/site /srv/host && echo text | tee /srv/site/file >/srv/host/file
  cat >stack.yml <<END
services:
  private:
    image: hello:1
    command: sleep 600
    volumes: ["/srv/site:/data:Z"]
    secrets: [token]
    deploy: { replicas: 2 }
  open:
    image: hello:1
    command: sleep 600
    volumes: ["/srv/host:/data"]
    security_opt: ["label=disable"]
secrets:
  token: { file: /srv/host/file }
END
  skein stack deploy --compose-file stack.yml site
  has_tasks() { [ "$(skein ps -qf name=site_ | wc -l)" = 3 ]; }
  eventually has_tasks
  for id in $(skein ps -qf name=site_); do is "$(skein exec $id cat /data/file)" text; done
  is "$(stat -c %C /srv/site/file)" '*:container_file_t:s0:c*,c*'
  is "$(skein exec "$(skein ps -qf name=site_private.1)" cat /run/secrets/token)" text`,
)

check(
  'RUN steps are confined, and can use their mounts',
  `# Buildah's root directory is read-only, so writing there takes CAP_DAC_OVERRIDE.
  setsebool container_use_host_all_caps on
  mkdir context && echo text >context/file
  cat >context/Dockerfile <<END
FROM hello:1 AS first
RUN --mount=target=/source --mount=type=cache,target=/cache \\\\
  cp /source/file /cache/ && cat /cache/file /proc/self/attr/current >/result
FROM hello:1
COPY file /
RUN --mount=from=first,target=/first --mount=from=hello:1,target=/image --mount=target=/source,rw \\\\
  cat /file /image/bin/busybox >/source/scratch && cp /first/result /
END
  skein build --tag built context
  is "$(run built cat /result | tr -d '\\0')" "text?$CONFINED"`,
)

check(
  'confined containers return after a reboot, with their private mounts',
  `skein run --detach --name kept --restart always -v /srv/private:/data:Z hello:1 sleep 600`,
  `eventually skein exec kept cat /data/file
  is "$(skein exec kept cat /proc/self/attr/current | tr -d '\\0')" "$CONFINED"
  skein rm --force kept
  skein stack rm site`,
)

check(
  'a node on which confined containers fail says that it runs them unconfined',
  `sed -i.saved 's/^file = .*/file = "system_u:object_r:missing_t:s0"/' $CONTEXTS
  systemctl restart skein
  mv $CONTEXTS.saved $CONTEXTS
  is "$(api /info | jq -c .Warnings)" '*without SELinux, because a confined container failed*'
  is "$(label)" '*:skein_t:*'`,
)

check(
  'a node whose policy has no labels for containers says that it runs them unconfined',
  `sed -i s/container_t/missing_t/ $CONTEXTS
  systemctl restart skein
  is "$(api /info | jq -c .Warnings)" '*containers run without SELinux, because*'
  is "$(api /info | jq '.SecurityOptions | index("name=selinux")')" null
  is "$(skein service create --detach --name plain hello:1 sleep 600 2>&1)" '*without SELinux*'
  is "$(skein status || true)" '*containers run without SELinux*'
  skein service rm plain
  is "$(skein doctor || true)" '*containers run without SELinux*'
  sed -i s/missing_t/container_t/ $CONTEXTS`,
)

check(
  'a node without the policy module says how to install it, and a purge removes it',
  `systemctl stop skein skein.slice
  semodule --remove skein
  systemctl start --no-block skein
  has_warning() { is "$(api /info --max-time 10 | jq -c .Warnings)" '*needs the module skein*'; }
  eventually has_warning
  is "$(skein doctor || true)" '*needs the module skein*dpkg-reconfigure skein*'
  dpkg-reconfigure skein
  is "$(label)" "$CONFINED"
  dpkg --purge skein
  is "$(semodule --list | grep skein || true)" ''`,
)
