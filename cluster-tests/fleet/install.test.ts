/** `skein daemon --install` and the launcher under systemd. The tests share one machine. */
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { until } from '../../scripts/daemon-process.ts'
import { makeDebianPackage } from '../../scripts/debian.ts'
import { defined } from '../../src/base/assert.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { demoImage } from '../harness/swarm.ts'
import { testBuild } from '../harness/test-builds.ts'
import { Fleet, type Machine } from './machines.ts'
import { uploadNpmPackage } from './operator.ts'

const missing = firstMissing('root', 'mounts', 'namespaces', 'busybox')
const { serial } = testUnless(missing)

const UNIT = '/etc/systemd/system/skein.service'
const TRIAL = '/usr/local/bin/.skein.upgrade'

let fleet: Fleet | undefined
let machine: Machine
let containerPid: string

test.before(async () => {
  if (missing !== undefined) return
  fleet = await Fleet.start(1)
  machine = fleet.machine(0)
  for (const kind of ['current', 'relabelled', 'exits', 'hangs'] as const) {
    await machine.upload((await testBuild(kind)).path, `/srv/${kind}`)
  }
  await machine.upload(await demoImage(), '/srv/hello.tar')
})

test.after.always(() => fleet?.[Symbol.asyncDispose]())

const daemonPid = (): Promise<string> => machine.run('systemctl show --value -p MainPID skein')
const daemonVersion = async (): Promise<string> =>
  (await machine.run('skein version --format "{{.Server.Version}}"')).trim()

async function assertRefused(t: ExecutionContext, script: string, message: RegExp): Promise<void> {
  const { status, stderr } = await machine.try(script)
  t.not(status, 0, script)
  t.regex(stderr, message)
}

async function assertContainerKept(t: ExecutionContext): Promise<void> {
  t.is(await machine.run('cat /var/lib/skein/tasks/*/pid'), containerPid)
  await machine.run(`kill -0 ${containerPid}`)
}

serial('an installation that cannot work is refused before anything is written', async (t) => {
  const install = '/srv/current daemon --install'
  await assertRefused(t, `runuser -u admin -- ${install}`, /requires root/)
  await assertRefused(t, install, /apt install crun conmon iproute2 nftables \(without a network, /)
  await machine.run(
    'apt-get update -qq && apt-get install -qq crun conmon iproute2 nftables libatomic1',
  )
  await assertRefused(
    t,
    `unshare -m sh -c 'mount -t tmpfs none /run && ${install}'`,
    /requires systemd/,
  )
  await assertRefused(t, `${install} --log-level loud`, /must be one of/)
  await assertRefused(t, `${install} --purge`, /--install and --purge cannot be combined/)

  await machine.run(
    'systemd-run --quiet --unit by-hand -p Type=notify -p NotifyAccess=all /srv/current daemon --offline',
  )
  await assertRefused(
    t,
    install,
    /did not start is using \/var\/lib\/skein; stop it with "kill \d+"/,
  )
  t.regex(
    (await machine.try('/srv/current doctor')).stdout,
    /WARN {2}upgrades: .*without the launcher/,
  )
  await machine.run('systemctl stop by-hand')

  await machine.run(
    `printf '[Service]\\nExecStart=/srv/current daemon --data-dir /data\\n' >${UNIT}`,
  )
  await assertRefused(t, install, /has settings of its own/)
  t.is(
    await machine.run('ls /usr/local/bin; ls /etc/default | grep skein; getent group skein; true'),
    '',
  )
})

serial(
  '--install replaces a unit that was written by hand, and a second run changes nothing',
  async (t) => {
    await machine.run(`sed -i 's/ --data-dir.*//' ${UNIT}; echo '# Mine' >/etc/default/skein`)
    const install = `/srv/current daemon --install --offline --hostname shop --node-generic-resource 'tag=$a"b'`
    t.log(await machine.run(install))
    await machine.run(
      `getent group skein skein-readers && systemctl is-enabled skein && test -s ${UNIT}.bak`,
    )
    t.regex(await machine.run('cat /etc/default/skein'), /^# Mine\n/)
    await machine.run('skein swarm init && skein image load --input /srv/hello.tar')
    await machine.run('skein service create --name web hello:1')
    containerPid = await machine.run('cat /var/lib/skein/tasks/*/pid')
    t.is(await machine.run('skein node ls --format "{{.Hostname}}"'), 'shop\n')
    t.regex(
      (await machine.try('skein doctor')).stdout,
      /ok {4}upgrades: this node can upgrade itself/,
    )

    const pid = await daemonPid()
    t.regex(await machine.run(install), /^Skein \S+ is running as skein.service\n$/)
    await machine.run('skein daemon --install')
    t.is(await daemonPid(), pid)
    t.is(await machine.run('pgrep -c skein-launcher; true'), '0\n')
    await assertRefused(
      t,
      'skein daemon --install --data-dir /data',
      /would abandon its containers/,
    )
  },
)

serial('a second run restarts the daemon after a change, and keeps the containers', async (t) => {
  const pid = await daemonPid()
  await machine.run('skein daemon --install --log-level debug')
  t.not(await daemonPid(), pid)
  await machine.run('install /srv/relabelled /usr/local/bin/skein')
  // The old daemon unpacks layers in a copy of its own, deleted executable.
  await machine.run('tar -C /etc -c default | skein import - files')
  await machine.run('skein daemon --install')
  t.is(await daemonVersion(), (await testBuild('relabelled')).version)
  await machine.run('/srv/current daemon --install --log-level info')
  t.is(await daemonVersion(), (await testBuild('current')).version)
  await assertContainerKept(t)
})

serial('a daemon that does not start is reported with its log', async (t) => {
  const broken = 'skein daemon --install --socket /proc/skein/api'
  await assertRefused(t, broken, /did not start[^]*\/proc\/skein/)
  await machine.run("skein daemon --install --socket ''")
})

/** Puts a build on trial as the daemon would. */
function beginTrial(kind: string, seconds: number): Promise<string> {
  return machine.run(`rm -rf ${TRIAL} && mkdir ${TRIAL} && cd ${TRIAL} && cp /srv/${kind} candidate &&
    echo ${seconds} >timeout && ln ../skein previous && ln -f candidate ../skein &&
    kill $(systemctl show --value -p MainPID skein)`)
}

async function untilRolledBack(): Promise<string> {
  const script = `test ! -e ${TRIAL}/candidate && skein info >/dev/null && cat ${TRIAL}/reason`
  const reason = await until('the rollback', () => machine.run(`sleep 0.3; ${script}`))
  await machine.run('cmp /srv/current /usr/local/bin/skein')
  return reason.trim()
}

serial(
  'a release that exits or hangs is rolled back, and the containers keep running',
  async (t) => {
    await beginTrial('exits', 600)
    t.is(await untilRolledBack(), 'the new daemon exited with status 3 before it was healthy')
    await beginTrial('hangs', 1)
    t.is(await untilRolledBack(), 'the new daemon did not become healthy within 1 s')
    await assertContainerKept(t)
  },
)

serial('--uninstall keeps the containers, and an npm package can take over', async (t) => {
  t.log(await machine.run('skein daemon --uninstall'))
  t.is(await machine.run('systemctl show --value -p LoadState skein'), 'not-found\n')
  t.regex(await machine.run('skein daemon --uninstall'), /is not installed/)
  await assertContainerKept(t)

  await uploadNpmPackage(defined(fleet, 'the fleet'), machine)
  await machine.run('PATH=/srv:$PATH /srv/npm/skein daemon --install')
  t.regex((await machine.try('skein doctor')).stdout, /upgrades: .*installed with npm/)
  await machine.run('/srv/current daemon --install')
  await assertContainerKept(t)
})

serial('a power cut during a trial rolls back', async (t) => {
  await beginTrial('relabelled', 600)
  const { version } = await testBuild('relabelled')
  await until('the new daemon', async () => (await daemonVersion()) === version)
  await assertRefused(t, 'skein daemon --install', /still on trial/)
  await machine.cutPower()
  await machine.powerOn()
  t.regex(await untilRolledBack(), /before (it|the new daemon) was healthy/)
})

serial('the Debian package takes over, and only --force replaces its executable', async (t) => {
  const { path, version } = await testBuild('current')
  const target = join(fleet?.laptop.home ?? '', 'skein.deb')
  await makeDebianPackage(path, { version, architecture: 'all', target })
  await machine.upload(target, '/srv/skein.deb')
  await machine.run('dpkg --force-confold --install /srv/skein.deb && rm /usr/local/bin/skein')
  t.is(await machine.run(`test ! -e ${UNIT} && systemctl is-enabled skein`), 'enabled\n')
  t.is(await machine.run(`readlink /proc/${(await daemonPid()).trim()}/exe`), '/usr/bin/skein\n')
  t.regex((await machine.try('skein doctor')).stdout, /this node can upgrade itself/)
  await assertRefused(t, '/srv/relabelled daemon --install', /Debian package .* --force/)
  await assertRefused(t, 'skein daemon --uninstall', /apt remove skein/)
  await machine.run(`/srv/relabelled daemon --install --force && test ! -e ${UNIT}`)
  t.is(await daemonVersion(), (await testBuild('relabelled')).version)
  await machine.run('dpkg --remove skein && /srv/current daemon --install')
})

serial('--uninstall --purge leaves nothing', async (t) => {
  await machine.run('skein service update --force web')
  t.log(await machine.run('skein daemon --uninstall --purge'))
  const paths = `/var/lib/skein /etc/default/skein ${UNIT} /usr/local/bin/.skein* /usr/local/*/skein*`
  t.is(
    await machine.run(
      `ls -d ${paths} 2>/dev/null; getent group skein; pgrep -l 'conmon|skein'; true`,
    ),
    '',
  )
})
