/** A task leaks small processes next to PostgreSQL, on Debian 13 with systemd and cgroup v2. */
import { join } from 'node:path'
import { ROOT } from '../../../scripts/daemon-process.ts'
import { DebianGuest } from '../debian/debian-guest.ts'
import { debianTest } from '../debian/debian-test.ts'
import { GuestNetwork } from '../debian/network.ts'

const PACKAGES = ['containerd', 'postgresql', 'runc']
const ENTRYPOINT = join('/mnt/host', ROOT, 'examples/debian-images/postgres/docker-entrypoint.sh')
const PSQL = 'psql -qAtX postgresql://postgres:secret@127.0.0.1:15432'
const SLICE = '/sys/fs/cgroup/skein.slice'

/** The table fills the shared buffers, so the database has by far the largest processes. */
const CREATE_DATABASE = `cp '${ENTRYPOINT}' /srv/start
  for path in /usr /lib /lib64 /etc/passwd /etc/group /srv/start; do
    binds+=(--mount "type=bind,readonly,src=$path,dst=$path")
  done
  skein service create --detach --name db --mount src=db,dst=/data "\${binds[@]}" \\
    --env PGDATA=/data/pgdata --env POSTGRES_PASSWORD=secret --publish 15432:5432 \\
    hello:1 /usr/bin/dash /srv/start postgres -k /run/postgresql -c shared_buffers=256MB
  eventually ${PSQL} -c 'create unlogged table numbers (n int, filler char(1000))'
  ${PSQL} -c "insert into numbers select generate_series(1, 200000), ''"`

/** A crash of any PostgreSQL process would empty the unlogged table. */
const SURVIVORS = `${PSQL} -c 'select pg_postmaster_start_time(), count(*) from numbers'
  systemctl show --property MainPID,NRestarts skein`

const LEAK = `skein service create --detach --name leak hello:1 sh -c \\
    'while sleep .05; do dd if=/dev/zero bs=8M count=1 2>/dev/null | sleep 999 & done'
  was_stopped_twice() { [ "$(api /tasks | grep -o 'had grown most' | wc -l)" -ge 2 ]; }
  eventually was_stopped_twice || { skein service ps --no-trunc leak; dmesg | tail; false; }`

debianTest('a leaking task is stopped, and PostgreSQL and the daemon survive', async (t) => {
  using network = await GuestNetwork.create()
  await using guest = await DebianGuest.start(network, { kernel: 'uml', packages: PACKAGES })
  await guest.run('systemctl disable --now postgresql containerd')
  await guest.installSkein()
  await guest.run(`api /swarm/init -d '{}'\n${CREATE_DATABASE}`)
  const before = await guest.run(SURVIVORS)
  t.regex(before, /\|200000$/m)

  // A reload removes the limit, because systemd does not know of it.
  await guest.run(`systemctl daemon-reload
    is "$(cat /sys/fs/cgroup/skeind.slice/{.,skein.service}/memory.low | uniq)" ${128 * 2 ** 20}
    systemctl is-active skein-tasks
    eventually grep -v max ${SLICE}/memory.max`)
  t.log(await guest.run(`free -m; grep . ${SLICE}/memory.{max,current}`))

  await guest.run(LEAK)
  t.regex(await guest.run('skein status'), /memory ran out, so the node stopped task leak\.1/)
  t.regex(await guest.run('skein service ps --no-trunc leak'), /node ran out of memory/)
  await guest.run('skein service rm leak')
  t.log(await guest.run(`dmesg | grep -o 'Killed process [0-9]* [^ ]*' || true`))
  t.is(await guest.run(SURVIVORS), before)
})
