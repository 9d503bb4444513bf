/** Interrupts `skein machine` with cut links, kills and power cuts, and runs it again. */
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { WAIT_TIMEOUT_MS, until } from '../../src/base/testing/until.ts'
import { demoImage } from '../harness/swarm.ts'
import { testBuild } from '../harness/test-builds.ts'
import type { Machine } from './machines.ts'
import { containerPids, startFleet } from './operator.ts'

const test = testRequiring('root', 'mounts', 'namespaces', 'busybox').serial

const KILL_DAEMON = 'systemctl kill --kill-who main --signal KILL skein'

/** Polls on the machine itself, which is fast enough to catch a short step. */
function waitOn(machine: Machine, condition: string): Promise<string> {
  const loop = `until { ${condition}; } >/dev/null 2>&1; do sleep 0.02; done`
  return machine.run(`timeout ${WAIT_TIMEOUT_MS / 1000} sh -c '${loop}'`)
}

async function untilOutput(read: () => Promise<string>, pattern: RegExp): Promise<void> {
  await until(`output that matches ${pattern}`, async () => {
    await sleep(300)
    return pattern.test(await read())
  })
}

test('"machine add" continues after a cut link, a killed daemon and a killed CLI', async (t) => {
  await using fleet = await startFleet(3)
  const { laptop, hosts, skein } = fleet
  const [second, third] = [fleet.machine(1), fleet.machine(2)]
  await skein('machine init root@m1')

  const cut = fleet.errorOf('machine add admin@m2')
  await waitOn(second, 'find /var/cache/skein -size +2M | grep partial')
  hosts.setLink(1, 'down')
  t.regex(await cut, /lost the SSH connection.*run the command again/s)
  hosts.setLink(1, 'up')

  // The machine cannot reach the manager, so its daemon is killed in the middle of the join.
  await fleet.machine(0).run(`nft 'table ip test { chain in { type filter hook input priority 0;
    ip saddr ${second.address} drop; }; }'`)
  const joining = laptop.try('skein', 'machine', 'add', 'admin@m2')
  await waitOn(second, 'skein info --format {{.Swarm.LocalNodeState}} | grep pending')
  await second.run(KILL_DAEMON)
  const { stdout, stderr } = await joining
  t.log(stdout, stderr)
  t.regex(stdout, /Resuming the upload/)
  t.regex(stderr, /lost the connection.*the daemon stopped.*Run the command again/s)
  await fleet.machine(0).run('nft delete table ip test')
  t.regex(await skein('machine add admin@m2'), /already installed[^]*Node m2 is a worker/)

  const installing = laptop.spawn('skein', 'machine', 'add', 'root@m3')
  await waitOn(third, 'test -e /etc/systemd/system/skein.service')
  installing.kill('SIGKILL')
  t.regex(await skein('machine add root@m3'), /Node m3 is a worker/)
  t.is(await skein('node ls --format {{.Hostname}}:{{.Status}}'), 'm1:Ready\nm2:Ready\nm3:Ready\n')
  for (const machine of [second, third]) await machine.run('test ! -e /var/cache/skein')
})

test('"machine upgrade" continues after a killed CLI and a power cut, and can go back', async (t) => {
  await using fleet = await startFleet(2)
  const { laptop, skein } = fleet
  const [manager, worker] = [fleet.machine(0), fleet.machine(1)]
  const [current, newer] = [await testBuild('current'), await testBuild('relabelled')]
  await skein('machine init root@m1')
  await skein('machine add root@m2')
  await skein('machine add --daemon-opt log-level=debug root@m2')
  await skein(`image load --input ${await demoImage()}`)
  await skein('service create --name web --mode global hello:1')
  const pids = await containerPids(manager)
  const upgrade = `machine upgrade --release ${newer.path}`
  const versions = () => skein('machine ls --format {{.Version}}')

  const killed = laptop.spawn('skein', ...upgrade.split(' '), 'm1')
  await waitOn(manager, 'test -d /var/cache/skein/upgrade/backup')
  killed.kill('SIGKILL')
  await waitOn(manager, 'grep -x upgraded /var/cache/skein/upgrade/result')
  t.regex(await skein(`${upgrade} m1`), /^m1: Already runs/)
  await manager.run('test ! -e /var/cache/skein')
  t.is(await containerPids(manager), pids)

  const cut = laptop.spawn('skein', ...upgrade.split(' '), 'm2')
  const exited = once(cut, 'exit')
  await waitOn(worker, 'test -d /var/cache/skein/upgrade/backup')
  await worker.cutPower()
  await worker.powerOn()
  t.deepEqual(await exited, [1, null])
  t.log(await skein(upgrade))
  t.is(await versions(), `${newer.version}\n`.repeat(2))

  t.regex(await skein('machine upgrade --allow-downgrade'), /m1: Downgraded[^]*m2: Downgraded/)
  t.is(await versions(), `${current.version}\n`.repeat(2))
  t.is(await containerPids(manager), pids)
  t.regex(await worker.run('cat /etc/default/skein'), /^SKEIN_LOG_LEVEL=debug$/m)
})

test('a manager that an interrupted upgrade left locked is unlocked by the next run', async (t) => {
  await using fleet = await startFleet(3)
  const { laptop, skein } = fleet
  const upgrade = `machine upgrade --release ${(await testBuild('relabelled')).path} m2`
  await skein('machine init root@m1')
  await skein('machine add --manager root@m2 root@m3')
  await skein('swarm update --autolock')
  const killed = laptop.spawn('skein', ...upgrade.split(' '))
  await waitOn(fleet.machine(1), 'test -d /var/cache/skein/upgrade/backup')
  killed.kill('SIGKILL')
  t.regex(await skein(upgrade), /Unlocked the manager\n.*Already runs/)

  // A manager whose address is not saved has to prove its role.
  await laptop.run('rm', '.config/skein/machines.json')
  t.regex(await skein('machine rm root@m3'), /Demoted[^]*Uninstalled/)
})

test('"machine rm" moves volumes, and removed machines can be added again', async (t) => {
  await using fleet = await startFleet(3)
  const { skein } = fleet
  const [second, third] = [fleet.machine(1), fleet.machine(2)]
  await skein('machine init --daemon-opt socket=run/api.sock root@m1')
  await skein('machine add root@m2')
  await skein('node update --availability drain m1')
  await skein(`image load --input ${await demoImage()}`)
  await skein('service create --name db -l skein.volumes=move --mount src=db,dst=/data hello:1')
  await second.run('echo rows >/var/lib/skein/volumes/db/table')
  await third.run(`mkdir /etc/systemd/system/skein.service.d
    printf '[Service]\\nEnvironment=SKEIN_DATA_DIR=/srv/data\\n' >/etc/systemd/system/skein.service.d/data.conf`)
  await skein('machine add root@m3')

  t.regex(await skein('machine rm m2'), /Removed the node[^]*these volumes: db$/m)
  t.regex(await skein('service ps --format {{.Node}}:{{.CurrentState}} db'), /^m3:Running/)
  t.is(await third.run('cat /srv/data/volumes/db/table'), 'rows\n')
  t.regex(await skein('machine add root@m2'), /Node m2 is a worker/)
  await third.run('echo more >>/srv/data/volumes/db/table')
  await skein('machine rm --purge --yes m3')
  await third.run('test ! -e /srv/data')
  t.is(await second.run('cat /var/lib/skein/volumes/db/table'), 'rows\nmore\n')

  await skein('service rm db')
  await second.cutPower()
  await untilOutput(() => skein('machine ls'), /Down/)
  await skein('machine rm --gone m2')
  await second.powerOn()
  t.regex(await skein('machine add root@m2'), /Node m2 is a worker/)
  t.is(await skein('node ls --format {{.Hostname}}:{{.Status}}'), 'm1:Ready\nm2:Ready\n')
})
