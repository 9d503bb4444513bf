/** Powers off Debian 13 while it runs PostgreSQL, and containers that release 0.3.0 has started. */
import { join } from 'node:path'
import { ROOT } from '../../../scripts/daemon-process.ts'
import { earlierRelease } from '../../harness/releases.ts'
import { DebianGuest } from '../debian/debian-guest.ts'
import { debianTest } from '../debian/debian-test.ts'
import { GuestNetwork } from '../debian/network.ts'

const OPTIONS = { kernel: 'uml', packages: ['containerd', 'postgresql', 'runc'] } as const

const ENTRYPOINT = join('/mnt/host', ROOT, 'examples/debian-images/postgres/docker-entrypoint.sh')
const PSQL = 'psql -qAtX postgresql://postgres:secret@127.0.0.1:15432'

/** The container runs the guest's PostgreSQL, with the entrypoint of the example image. */
const CREATE_DATABASE = `cp '${ENTRYPOINT}' /srv/start
  for path in /usr /lib /lib64 /etc/passwd /etc/group /srv/start; do
    binds+=(--mount "type=bind,readonly,src=$path,dst=$path")
  done
  skein service create --detach --name db --mount src=db,dst=/data "\${binds[@]}" \\
    --env PGDATA=/data/pgdata --env POSTGRES_PASSWORD=secret --publish 15432:5432 \\
    --restart-condition none --stop-signal SIGINT --stop-grace-period 60s \\
    hello:1 /usr/bin/dash /srv/start postgres -k /run/postgresql
  eventually ${PSQL} -c 'create table numbers as select generate_series(1, 1000) as n'`

/**
 * On SIGTERM, PostgreSQL would wait for this client. It is in the container's network, and has no
 * dependencies that would make systemd stop it first.
 */
const CONNECT_CLIENT = `pid=$(api /tasks | jq '.[0].Status.ContainerStatus.PID')
  systemd-run --unit client --property DefaultDependencies=no \\
    --property StandardError=file:/srv/client.log nsenter --net --target "$pid" \\
    ${PSQL.replace('15432', '5432')} -c 'begin; insert into numbers values (0); select pg_sleep(9999)'
  is_connected() { ${PSQL} -c 'select wait_event from pg_stat_activity' | grep -x PgSleep; }
  eventually is_connected`

debianTest(
  'PostgreSQL shuts down cleanly at a poweroff, and starts without recovery',
  async (t) => {
    using network = await GuestNetwork.create()
    await using guest = await DebianGuest.start(network, OPTIONS)
    await guest.run('systemctl disable --now postgresql')
    await guest.installSkein()
    await guest.run(`api /swarm/init -d '{}'\n${CREATE_DATABASE}\n${CONNECT_CLIENT}`)

    await guest.reboot()
    const count = `${PSQL} -c 'select count(*) from numbers'`
    t.is(await guest.run(`eventually ${count}; ${count}`), '1000\n')
    t.regex(await guest.run('cat /srv/client.log'), /terminating connection due to administrator/)
    const log = await guest.run('skein service logs --raw db 2>&1')
    t.log(log.replaceAll(/^(?!.*(?:LOG|FATAL):).*\n/gm, ''))
    t.regex(log, /received fast shutdown request/)
    t.regex(log, /database system is shut down/)
    t.regex(log, /database system was shut down at/)
    t.notRegex(log, /smart shutdown|was interrupted|not properly shut down|redo starts/)
  },
)

const NAMES = ['crun', 'containerd', 'paused']

const START_CONTAINERS = `mkdir /srv/notes
  start() {
    skein run --detach --name "$1" --stop-signal SIGINT --restart unless-stopped \\
      --volume /srv/notes:/notes "\${@:2}" hello:1 sh -c '
        trap "echo TERM >>/notes/$0" TERM
        trap "sleep 1; echo INT >>/notes/$0; exit" INT
        echo start >>/notes/$0
        while :; do sleep 9999 & wait $!; done' "$1"
    eventually test -s "/srv/notes/$1"
  }
  start crun
  start containerd --runtime containerd
  start paused
  api /containers/paused/pause -X POST`

debianTest('containers of 0.3.0 get their own signal, even if the daemon is stopped', async (t) => {
  const release = earlierRelease('0.3.0')
  if ('need' in release) throw new Error(release.reason)
  const command = release.command.map((path) => `/mnt/host${path}`).join(' ')
  using network = await GuestNetwork.create()
  await using guest = await DebianGuest.start(network, OPTIONS)
  await guest.installSkein()
  // Like an upgrade over the mesh, this replaces only the executable.
  await guest.run(`skein image save --output /srv/hello.tar hello:1
    systemctl stop skein
    skein daemon --purge
    is "$(systemctl show --value --property LoadState skein-tasks)" not-found
    echo SKEIN_ADD_RUNTIME=containerd >>/etc/default/skein
    printf '#!/bin/sh\\nexec ${command} "$@"\\n' | install /dev/stdin /srv/old
    mount --bind /srv/old /usr/bin/skein
    systemctl start skein
    umount --lazy /usr/bin/skein
    api /images/load --data-binary @/srv/hello.tar
    ${START_CONTAINERS}
    is "$(systemctl is-active skein-tasks)" inactive
    systemctl restart skein
    are_ordered() {
      for scope in /sys/fs/cgroup/skein.slice/*.scope; do
        is "$(systemctl show --value --property Before "\${scope##*/}")" '*skein-tasks.service*' || return
      done
    }
    # The old keeper's scope disappears when the daemon replaces that keeper.
    eventually are_ordered
    systemctl stop skein
    is "$(cat /srv/notes/* | xargs)" 'start start start'`)

  await guest.reboot()
  for (const name of NAMES) {
    const path = `/srv/notes/${name}`
    const notes = await guest.run(`eventually awk '/start/ { n++ } END { exit n < 2 }' ${path}
      xargs <${path}`)
    t.is(notes, 'start INT start\n', name)
  }
})
