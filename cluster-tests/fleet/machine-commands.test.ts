/** Runs `skein machine` from a laptop against bare machines with a real sshd and systemd. */
import { once } from 'node:events'
import { dirname, join } from 'node:path'
import { makeDebianPackage } from '../../scripts/debian.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { until } from '../../src/base/testing/until.ts'
import { INSTALL, readGuide } from '../guides/guide.ts'
import { earlierRelease } from '../harness/releases.ts'
import { demoImage } from '../harness/swarm.ts'
import { testBuild } from '../harness/test-builds.ts'
import { containerPids, startFleet, uploadNpmPackage } from './operator.ts'

const test = testRequiring('root', 'mounts', 'namespaces', 'busybox').serial

test('the install guide works as typed, and the machines can be removed again', async (t) => {
  await using fleet = await startFleet(3)
  const { laptop, skein, errorOf } = fleet
  for (const [index, machine] of fleet.machines.entries())
    await machine.run(`hostname node${index + 1}`)
  const network = fleet.machine(0).address.replace(/\d+$/, '')
  let transcript = ''
  for (const step of ['3.', '4.', '5.', '6.'].flatMap((number) => readGuide(INSTALL, number))) {
    if (step.type !== 'command') throw new Error('the guide has a file')
    // The machines cannot reach Docker Hub, so the demo image takes the place of BusyBox's.
    if (step.line.includes('busybox:1.37')) {
      await skein(`image load --input ${await demoImage()}`)
      await skein('image tag hello:1 busybox:1.37')
    }
    transcript += await laptop.run('sh', '-c', step.line.replaceAll('198.51.100.', network))
  }
  t.log(transcript)
  t.regex(transcript, /^replica \w+ on node\d$/m)
  t.is((await skein('machine ls')).match(/manager +Ready +\S+ +root@/g)?.length, 3)
  t.regex(
    await skein(`machine init root@${network}1`),
    /already installed\n.*The swarm exists[^]*"demo"/,
  )

  await skein(
    'service create --name db --constraint node.hostname==node1 --mount src=db,dst=/data hello:1',
  )
  await skein('service create --name web --replicas 3 hello:1')
  t.regex(
    await errorOf('machine rm node1'),
    /db\.1 will start on another node without the data in db[^]*--yes/,
  )
  t.regex(
    await errorOf('machine rm -y --timeout 5s node1'),
    /timed out waiting for .*stays drained/,
  )
  await skein('service rm db')
  t.regex(
    await skein('machine rm node1'),
    /Pointed the context "demo"[^]*Demoted[^]*these volumes: db$/m,
  )
  t.regex(await skein('service ls'), /web .* 3\/3/)
  await fleet
    .machine(0)
    .run('! command -v skein && ! systemctl cat skein && test -d /var/lib/skein/volumes')
  await skein(`machine rm --purge --yes root@${network}1`)
  await fleet.machine(0).run('test ! -e /var/lib/skein && test ! -e /var/cache/skein')

  await skein('node demote node3')
  t.regex(await errorOf('machine rm node2'), /the only manager/)
  t.regex(await errorOf('machine rm --gone node3'), /not down/)
  await until('the demotion', async () => !(await skein('node ls')).includes('Reachable'))
  await fleet.machine(2).cutPower()
  await until('node3 to be down', async () => (await skein('machine ls')).includes('Down'))
  await skein('machine rm --gone node3')
  t.regex(
    await skein('machine rm --purge --yes node2'),
    /deleted its data\n.*Removed the context "demo"/,
  )
  t.is(await skein('context show'), 'default\n')
})

test('awkward machines are added, and a failure affects only its own machine', async (t) => {
  await using fleet = await startFleet(3)
  const { laptop, skein } = fleet
  const [first, second, third] = [fleet.machine(0), fleet.machine(1), fleet.machine(2)]
  await first.run(`echo admin:sesame | chpasswd; echo 'admin ALL=(ALL) ALL' >/etc/sudoers.d/admin
    sed -i '1i printf "Welcome, admin"' /home/admin/.bashrc
    systemd-run --quiet perl -e 'open F, ">>/var/lib/dpkg/lock-frontend"; fcntl F, 7, $_ = pack "sx30", 1; sleep 4'`)
  t.regex(
    await fleet.errorOf('machine init admin@m1'),
    /password is required\); run this command on a terminal/,
  )

  // `script` provides the terminal.
  const terminal = laptop.spawn('script', '-qec', 'skein machine init admin@m1', '/dev/null')
  const passwords = ['wrong\n', 'sesame\n']
  let screen = ''
  terminal.stdout?.setEncoding('utf8').on('data', (text: string) => {
    screen += text
    if (screen.endsWith('password for admin on m1: '))
      terminal.stdin?.write(passwords.shift() ?? '\u0003')
  })
  t.deepEqual(await once(terminal, 'close'), [0, null], screen)
  t.regex(screen, /Added admin to the group skein/)
  t.notRegex(screen, /sesame/)

  const adding = laptop.spawn('skein', 'machine', 'add', 'admin@m2')
  await until(
    'the upload',
    async () => (await second.try('find /var/cache/skein -size +2M | grep partial')).status === 0,
  )
  adding.kill('SIGINT')
  await once(adding, 'close')
  await second.run('ip address add 192.0.2.2/32 dev eth0')
  await skein('machine init --context other root@m3')
  const hosts = ['root@m1:1', 'admin@m2', 'root@m3']
  const { status, stdout, stderr } = await laptop.try(
    'skein',
    '-c',
    'm1',
    'machine',
    'add',
    '--offline',
    ...hosts,
  )
  t.log(stdout, stderr)
  t.is(status, 1)
  t.regex(stdout, new RegExp(`Resuming the upload[^]*Node m2 is a worker at ${second.address}`))
  t.regex(
    stderr,
    /root@m1:1: cannot log in[^]*root@m3: the machine is in another swarm[^]*2 of 3 machines/,
  )
  t.regex(await second.run('cat /etc/default/skein'), /^SKEIN_OFFLINE=true$/m)
  t.notRegex(await third.run('cat /etc/default/skein'), /^SKEIN_OFFLINE/m)
  t.regex(await fleet.errorOf('machine init admin@m2'), /already a worker/)
  t.regex(await fleet.errorOf('-c m1 machine rm root@m3'), /not a node of the selected swarm/)
  t.regex(await skein('-c m1 machine add --manager admin@m2'), /Node m2 is a manager/)
})

test('a locked Debian package is upgraded, and a broken or older release changes nothing', async (t) => {
  await using fleet = await startFleet(2)
  const { laptop, skein, errorOf } = fleet
  const [current, newer] = [await testBuild('current'), await testBuild('relabelled')]
  const target = join(laptop.home, 'skein.deb')
  const architecture = process.arch === 'x64' ? 'amd64' : 'arm64'
  await makeDebianPackage(current.path, { version: current.version, architecture, target })
  await fleet.machine(0).upload(target, '/tmp/skein.deb')
  await fleet
    .machine(0)
    .run('apt-get -qq update && apt-get -qq install --no-install-recommends /tmp/skein.deb')
  await skein('machine init root@m1')
  await skein('machine add admin@m2')
  await skein(`image load --input ${await demoImage()}`)
  await skein('service create --name web --mode global hello:1')
  await skein('swarm update --autolock')
  const pids = await Promise.all(fleet.machines.map(containerPids))
  t.regex(pids.join(' '), /^\d+\s+\d+\s*$/)

  // This release runs every command except the daemon, which never becomes ready.
  await fleet.machine(0).run(`mkdir /etc/systemd/system/skein.service.d
    printf '[Service]\\nExecStartPre=/bin/sh -c "! skein --version | grep -F ${newer.version}"\\n' >/etc/systemd/system/skein.service.d/break.conf`)
  t.regex(
    await errorOf(`machine upgrade --release ${newer.path}`),
    /old version was put back and is running[^]*Not upgraded: m1, m2/,
  )
  t.is(await skein('machine ls --format {{.Version}}'), `${current.version}\n`.repeat(2))
  await fleet.machine(0).run('rm -r /etc/systemd/system/skein.service.d')
  t.regex(
    await errorOf(`machine upgrade --release ${(await testBuild('exits')).path} m2`),
    /cannot run Skein/,
  )

  t.regex(
    await skein(`machine upgrade --release ${newer.path}`),
    /m1: Unlocked[^]*m1: Upgraded[^]*m2: Upgraded/,
  )
  t.regex(await skein(`machine upgrade --release ${newer.path} m2`), /^m2: Already runs/)
  t.regex(await errorOf('machine upgrade m2'), /which is newer than/)
  t.is(await skein('machine ls --format {{.Version}}'), `${newer.version}\n`.repeat(2))
  t.deepEqual(await Promise.all(fleet.machines.map(containerPids)), pids)
})

test('a checkout of 0.2.0 with a hand-written unit is upgraded, and keeps its options', async (t) => {
  const old = earlierRelease('0.2.0')
  if (!('command' in old)) throw new Error(old.reason)
  await using fleet = await startFleet(1)
  const { laptop, skein } = fleet
  const machine = fleet.machine(0)
  const [node = '', main = ''] = old.command
  await machine.upload(node, '/opt/node')
  await laptop.run(
    'sh',
    '-c',
    'tar -cC "$0" . | ssh root@m1 "mkdir /opt/skein; tar -xC /opt/skein"',
    join(dirname(main), '../..'),
  )
  const unit = `[Service]\nType=notify\nNotifyAccess=all\nKillMode=process\nEnvironment=SKEIN_HOSTNAME=shop NO_PROXY=example.org
ExecStart=/opt/node /opt/skein/src/cli/main.ts daemon --data-dir /srv/skein --socket /run/skein/skein.sock\n`
  await machine.run(`apt-get -qq update && apt-get -qq install crun conmon iproute2 nftables libatomic1
    echo '${unit}' >/etc/systemd/system/skein.service; systemctl start skein
    printf '#!/bin/sh\\nexec /opt/node /opt/skein/src/cli/main.ts "$@"\\n' >/opt/cli; chmod +x /opt/cli
    ln -s /opt/cli /usr/local/bin/skein; skein swarm init`)
  await skein('context create old --host ssh://root@m1')
  await skein('context use old')
  await skein(`image load --input ${await demoImage()}`)
  await skein('service create --name web hello:1')
  const pids = await containerPids(machine)
  t.regex(pids, /^\d+\s*$/)

  t.regex(await skein('machine upgrade'), /shop: Upgraded from 0\.2\.0/)
  t.is(await containerPids(machine), pids)
  const variables = await machine.run(
    'tr "\\0" "\\n" </proc/$(systemctl show -P MainPID skein)/environ',
  )
  for (const name of ['SKEIN_DATA_DIR=/srv/skein', 'SKEIN_HOSTNAME=shop', 'NO_PROXY=example.org'])
    t.true(variables.includes(name), name)
  t.regex(await machine.run('skein doctor'), /^ok +upgrades/m)
})

test('a node that was installed with npm is named by a rollout, and upgraded over SSH', async (t) => {
  await using fleet = await startFleet(2)
  const { laptop, skein } = fleet
  const worker = fleet.machine(1)
  const { path, version } = await testBuild('relabelled')
  await uploadNpmPackage(fleet, worker)
  await worker.run(`apt-get -qq update && apt-get -qq install crun conmon iproute2 nftables libatomic1
    ln -s /srv/node /srv/npm/skein /usr/local/bin; skein daemon --install`)
  await skein('machine init root@m1')
  t.regex(await skein('machine add root@m2'), /already installed/)
  await skein(`image load --input ${await demoImage()}`)
  await skein('service create --name web --mode global hello:1')
  const pids = await containerPids(worker)
  t.regex(pids, /^\d+\n$/)

  await skein('trust init')
  await skein(`trust sign --release ${path}`)
  const { status, stdout, stderr } = await laptop.try(
    'skein',
    'swarm',
    'upgrade',
    '--release',
    path,
  )
  t.log(stdout, stderr)
  t.is(status, 2)
  t.regex(stdout, /m2.*npm.*skein machine upgrade/)
  t.notRegex(stderr, /connect/)

  t.regex(await skein(`machine upgrade --release ${path} m2`), /m2: Upgraded/)
  t.is(await skein('machine ls --format {{.Version}}'), `${version}\n`.repeat(2))
  t.is(await containerPids(worker), pids)
  t.regex(await worker.run('skein doctor'), /^ok +upgrades/m)
  await worker.run('test -x /srv/npm/skein && ! cmp -s /srv/npm/skein /usr/local/bin/skein')
})

test('"machine rm" waits for a rollout', async (t) => {
  await using fleet = await startFleet(2)
  const { skein } = fleet
  const { path, version } = await testBuild('relabelled')
  await skein('machine init root@m1')
  await skein('machine add root@m2')
  await skein('trust init')
  await skein(`trust sign --release ${path}`)
  await skein(`swarm upgrade --detach --release ${path}`)
  t.regex(await fleet.errorOf('machine rm --timeout 1s m2'), /timed out waiting for the upgrade/)
  t.regex(await skein('machine rm m2'), /The upgrade has ended\n.*Draining[^]*Uninstalled/)
  t.is(await skein('machine ls --format {{.Version}}'), `${version}\n`)
})
