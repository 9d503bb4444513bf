/** Bare Debian 12 machines that have no package repository, and the programs that Skein carries. */
import { copyFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { until } from '../../src/base/testing/until.ts'
import { LAPTOP, NODES, README, readGuide } from '../guides/guide.ts'
import { buildWithChangedCrun, carryingBuild, testBuild } from '../harness/test-builds.ts'
import { Fleet, type Machine } from './machines.ts'
import { containerPids } from './operator.ts'

const test = testRequiring('root', 'mounts', 'namespaces', 'busybox').serial

const PROGRAMS = '/var/lib/skein/programs'
const FLOATING = '10.234.0.50'

/** The laptop gets the executable as `skein`, and an image `nginx` in `nginx.tar`. */
async function startOffline(count: number) {
  const { path } = await carryingBuild('current')
  const fleet = await Fleet.start(count, { prefix: 'node' })
  const { laptop, machines } = fleet
  copyFileSync(path, join(laptop.home, 'skein'))
  symlinkSync(join(laptop.home, 'skein'), join(laptop.home, 'bin/skein'))
  await makeDemoImage({ output: join(laptop.home, 'nginx.tar'), tag: 'nginx:latest' })
  for (const machine of machines) await machine.run('mv /etc/apt/sources.list /root/')
  const skein = (line: string): Promise<string> => laptop.run('skein', ...line.split(' '))
  return Object.assign(fleet, { skein })
}

async function untilBalanced({ laptop }: Fleet, address: string, replicas: number): Promise<void> {
  const urls = Array<string>(2 * replicas).fill(`http://${address}:8080/`)
  await until(`${replicas} replicas at ${address}`, async () => {
    const { stdout } = await laptop.try('curl', '-fsS', '--max-time', '5', ...urls)
    return new Set(stdout.match(/^replica.*/gm)).size === replicas
  })
}

test("the README's commands form a swarm, and are at most ten", async (t) => {
  await using fleet = await startOffline(3)
  const { laptop, machines } = fleet
  const steps = readGuide(README, 'Run a swarm').filter((step) => step.type === 'command')
  t.true(steps.length <= 10)
  for (const machine of machines) {
    await machine.upload(join(laptop.home, 'skein'), 'skein-1.0.0-linux-x64')
    await machine.upload(join(laptop.home, 'nginx.tar'), 'nginx.tar')
  }
  let token = ''
  for (const { machine, line } of steps.filter((step) => step.machine !== LAPTOP)) {
    const typed = line.replace('TOKEN', token).replace('198.51.100.1', machines[0].address)
    const output = await machines[NODES.indexOf(machine)].run(`${typed} 2>&1`)
    t.log(`${machine}$ ${typed}\n${output}`)
    token = /SWMTKN-\S+/.exec(output)?.[0] ?? token
  }
  for (const { address } of machines) await untilBalanced(fleet, address, 3)
  await machines[0].run('skein status --check')
})

test('"skein machine", a token file, backups and a floating address need no package', async (t) => {
  await using fleet = await startOffline(3)
  const { laptop, skein } = fleet
  const [first, second, third] = fleet.machines
  const plain = await testBuild('current')
  const refusal = await laptop.try(
    'skein',
    'machine',
    'init',
    '--release',
    plain.path,
    'root@node1',
  )
  t.regex(refusal.stdout + refusal.stderr, /without a network, install Skein from a release's/)

  await second.run('rm /usr/bin/gzip /usr/sbin/group{add,del} /usr/bin/{nsenter,unshare,setsid}')
  const output =
    (await skein('machine init --offline root@node1')) + (await skein('machine add root@node2'))
  t.log(output)
  // The test's machines have no hardware watchdog.
  t.notRegex(output, /Installing|WARN(?! +watchdog)|FAIL/)
  t.regex(await skein('machine add root@node2'), /already installed/)

  const token = await skein('swarm join-token --quiet worker')
  await third.upload(join(laptop.home, 'skein'), 'skein')
  await third.run(`echo ${token.trim()} ${first.address} | install -D -m 600 /dev/stdin /etc/skein/join-token
    ./skein daemon --install`)
  await until('the third node', async () => /node3 +Ready/.test(await skein('node ls')))

  await skein('image load --input nginx.tar')
  await skein('service create --name web --mode global -p 8080:80 nginx')
  t.notRegex(await first.run(`ls ${PROGRAMS}/bin`), /restic|keepalived/)
  await skein(`node update --label-add skein.floating-ip=${FLOATING}/24 node1`)
  await untilBalanced(fleet, FLOATING, 3)

  await first.run(`printf 'RESTIC_REPOSITORY=/srv/backups\\nRESTIC_PASSWORD=correct-horse\\n' |
      skein secret create repository -`)
  await skein(
    'service create --name db --constraint node.hostname==node1 --mount src=data,dst=/data ' +
      '--label skein.backup=@yearly --label skein.backup.repository=repository nginx',
  )
  // Skein creates a repository only on a disk of its own.
  const init = `RESTIC_PASSWORD=correct-horse ${PROGRAMS}/bin/restic --repo /srv/backups init`
  await until('restic to be unpacked', async () => (await first.try(init)).status === 0)
  await until('a snapshot', async () =>
    /Last Snapshot:\s+\w{8}/.test(await skein('service inspect --pretty db')),
  )

  await third.run(`rm -r ${PROGRAMS}`)
  await until('the repair', async () => (await third.try('skein run --rm nginx true')).status === 0)

  await second.run(`rm -r ${PROGRAMS}`)
  await skein('machine rm --purge --yes --force node2')
  t.is(await second.run('getent group skein; ls -d /var/lib/skein 2>/dev/null || :'), '')
})

/** Returns the last bytes of the crun that is in use, provided that it runs. */
function crunEnding(machine: Machine): Promise<string> {
  return machine.run(`script=$(readlink -f ${PROGRAMS}/bin/crun) && $script --version >/dev/null &&
    tail -c 7 $(dirname $script)/../libexec/crun`)
}

test('an upgrade renews the programs, and a rollback restores them', async (t) => {
  const broken = await buildWithChangedCrun(1, (crun) => crun.fill(0, 0, 64))
  // The end of the file is not loaded.
  const renewed = await buildWithChangedCrun(2, (crun) => crun.write('renewed', crun.length - 7))
  await using fleet = await startOffline(2)
  const { laptop, machines, skein } = fleet
  await skein('machine init --offline root@node1')
  await skein('machine add root@node2')
  await skein('image load --input nginx.tar')
  await skein('service create --name web --mode global -p 8080:80 nginx')
  const state = async () => ({
    pids: await Promise.all(machines.map(containerPids)),
    cruns: await Promise.all(machines.map(crunEnding)),
  })
  const before = await state()
  await skein('trust init')
  for (const { path } of [broken, renewed]) await skein(`trust sign --release ${path}`)

  const upgrade = ['swarm', 'upgrade', '--monitor', '1s', '--trial-timeout', '30s', '--release']
  const failure = await laptop.try('skein', ...upgrade, broken.path)
  t.log(failure.stdout, failure.stderr)
  t.is(failure.status, 1)
  t.deepEqual(await state(), before)

  await laptop.run('skein', ...upgrade, renewed.path)
  t.deepEqual(await state(), { pids: before.pids, cruns: ['renewed', 'renewed'] })

  // The host's programs take over the containers and the rules of the carried ones.
  const [, worker] = machines
  await worker.run(`mv /root/sources.list /etc/apt/ && apt-get update -qq &&
    apt-get install -qq crun nftables && systemctl restart skein && nft list ruleset`)
  t.is(await worker.run(`ls ${PROGRAMS}/bin`), 'conmon\nip\n')
  t.is(await worker.run(`ls ${PROGRAMS} | wc -l`), '2\n', 'only the current set is left')
  await untilBalanced(fleet, worker.address, 2)
  t.is(await containerPids(worker), before.pids[1])
  await skein('service update --force web')
})

test('a data directory that forbids programs is refused before anything is installed', async (t) => {
  await using fleet = await startOffline(1)
  const [machine] = fleet.machines
  await machine.upload(join(fleet.laptop.home, 'skein'), 'skein')
  await machine.run('./skein doctor && test ! -e /var/lib/skein')
  await machine.run('mount -o remount,bind,noexec /var/lib')
  for (const command of ['doctor', 'daemon --install']) {
    const { status, stdout, stderr } = await machine.try(`./skein ${command}`)
    t.is(status, 1)
    t.regex(stdout + stderr, /cannot run from .*, because \/var\/lib is mounted with noexec/)
  }
  await machine.run('test ! -e /usr/local/bin/skein')
})
