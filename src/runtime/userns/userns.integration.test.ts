import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync, readlinkSync, statSync } from 'node:fs'
import { chmod, chown, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { newIdentifier } from '../../base/identifiers.ts'
import { timeoutSignal } from '../../base/testing/until.ts'
import { testUnless } from '../../base/testing/needs.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import { mountsIn } from '../../volumes/volume-mount.ts'
import { bridgeName } from '../bridge-task-networks.ts'
import { requireCapability } from '../classes/runtimes.ts'
import type { InjectedFile } from '../executor.ts'
import { Terminal } from '../operations/terminal.ts'
import { COMPONENTS, runtimesOf } from '../testing/executors.ts'
import { readOutput, runTask, startTask, untilOutput } from '../testing/executor-conformance.ts'
import { HOST_GID, HOST_UID, openRemappedFixture } from '../testing/remapped-fixture.ts'
import { testPlan, type PlanOptions } from '../testing/test-plans.ts'
import { Staging } from './staging.ts'
import { findIdMapping } from './subordinate-ids.ts'

const remapped = await openRemappedFixture()
const { fixture, plain, dataDirectory, nodeId } = remapped
const withRemapping = testUnless(remapped.missing).serial
test.after.always(() => remapped[Symbol.asyncDispose]())

async function mappingFor(t: ExecutionContext, setting: string, subuid: string, subgid = subuid) {
  const etc = await mkdtemp(join(tmpdir(), 'skein-etc-'))
  t.teardown(() => rm(etc, { recursive: true }))
  const files = { subuid, subgid, passwd: 'ann:x:1000:1000::/:\n', group: 'staff:x:50:\n' }
  for (const [name, text] of Object.entries(files)) await writeFile(join(etc, name), text)
  return findIdMapping(setting, etc)
}

test('ranges are found by name or ID, and joined in ascending order', async (t) => {
  const subuid = '\uFEFFann:300000:60000\r\n#ann:1:9\nbob:400000:65536\n 1000 : 100000 : 6000\n'
  t.deepEqual(await mappingFor(t, '1000:staff', subuid, '50:500000:65536\nstaff:500000:65536'), {
    uids: [
      { containerID: 0, hostID: 100_000, size: 6000 },
      { containerID: 6000, hostID: 300_000, size: 60_000 },
    ],
    gids: [{ containerID: 0, hostID: 500_000, size: 65_536 }],
  })
})

test('the default is the range of dockremap, or else a fixed one', async (t) => {
  t.like(await mappingFor(t, 'default', 'dockremap:200000:65536'), { uids: [{ hostID: 200_000 }] })
  t.like(await mappingFor(t, 'default', 'ann:200000:65536'), { gids: [{ hostID: 1_879_048_192 }] })
})

test('unusable ranges are refused with the reason', async (t) => {
  for (const [setting, subuid, message] of [
    ['ann', '', /subuid has no range for "ann"; add a line "ann:FIRST:65536"/],
    ['ann:staff', 'ann:100000:65536', /subgid has no range for "staff"/],
    ['ann', 'ann:0:65536', /invalid range/],
    ['ann', 'ann:4294967000:65536', /invalid range/],
    ['ann', 'ann:100000:1000', /only 1000 IDs/],
    ['default', 'ann:1879048000:65536', /no range for "dockremap"/],
  ] as const) {
    await t.throwsAsync(mappingFor(t, setting, subuid), { code: 'INVALID_ARGUMENT', message })
  }
})

async function outputOf(t: ExecutionContext, options: PlanOptions, on = fixture()) {
  const { output } = await runTask(t, on, options)
  return output.map((line) => line.replace(/^stdout:/, ''))
}

function ownerOf(path: string): string {
  const { uid, gid } = statSync(path)
  return `${uid}:${gid}`
}

/** Creates a layer with the file `/data/part/seed`, which belongs to the user `web`. */
async function makeLayer(): Promise<string> {
  const layer = await mkdtemp(join(dataDirectory, 'layer-'))
  await chmod(layer, 0o755)
  await mkdir(join(layer, 'data/part'), { recursive: true })
  await writeFile(join(layer, 'data/part/seed'), 'seed\n')
  await chown(join(layer, 'data/part/seed'), 1000, 1001)
  return layer
}

withRemapping('root is not the host’s root, and files keep their owners on disk', async (t) => {
  const layer = await makeLayer()
  const script = `echo more >>/data/part/seed; touch /new; rm /bin/vi; echo ::1 x >>/etc/hosts
    stat -c %u:%g / /data/part/seed /new /etc/hosts; echo up; sleep 600`
  const { directory } = await startTask(t, fixture(), { script, layers: [layer] })
  await untilOutput(directory, 'up')
  const owners = ['0:0', '1000:1001', '0:0', '0:0', 'up'].map((line) => `stdout:${line}`)
  t.deepEqual(await readOutput(directory), owners)
  const [pid] = await requireCapability(fixture().executor, 'stats').processes(directory)
  t.is(ownerOf(`/proc/${pid}`), `${HOST_UID}:${HOST_GID}`)
  t.is(ownerOf(join(layer, 'data/part/seed')), '1000:1001')
  t.is(ownerOf(join(directory, 'upper/data/part/seed')), '1000:1001')
  t.is(ownerOf(join(directory, 'upper/new')), '0:0')
  t.not(statSync('/dev/null').uid, HOST_UID, 'the runtime has not given away the host’s device')
  t.is(statSync(dataDirectory).mode & 0o777, 0o700)
  await fixture().executor.remove(directory)
  t.false(existsSync(new Staging(directory).path))
  t.deepEqual(await mountsIn(dataDirectory), [])
})

withRemapping('many layers and a copied root are remapped too', async (t) => {
  const script = 'touch /new; stat -c %u /new /data/part/seed'
  const layers = await Promise.all(Array.from({ length: 110 }, makeLayer))
  t.deepEqual(await outputOf(t, { script, layers }), ['0', '1000'])

  const { executor } = fixture()
  const plan = await testPlan(fixture(), { script, layers: layers.slice(0, 1) })
  t.teardown(() => executor.remove(plan.directory))
  const image = { ...plan.image, isCopyOnly: true }
  await executor.prepare({ ...plan, image }, { signal: timeoutSignal() })
  await executor.start(plan)
  await executor.wait(plan.directory, { signal: timeoutSignal() })
  t.deepEqual(await readOutput(plan.directory), ['stdout:0', 'stdout:1000'])
})

withRemapping('a volume has the same owners with and without remapping', async (t) => {
  const layers = [await makeLayer()]
  const volume: MountSpec = { Type: 'volume', Source: 'shared', Target: '/data' }
  const part = { ...volume, Target: '/part', VolumeOptions: { Subpath: 'part' } }
  const tmpfs: MountSpec = { Type: 'tmpfs', Target: '/scratch' }
  const script = `touch /data/$0 /part/$0 /anonymous/x /scratch/x
    stat -c %u:%g /data/part/seed /data/sh /part/sh /anonymous/x /scratch/x`
  const container = { Mounts: [volume, part, tmpfs] }
  const options = { script, layers, container, config: { volumes: ['/anonymous'] } }
  for (const on of [fixture(), plain(), fixture()]) {
    t.deepEqual(await outputOf(t, options, on), ['1000:1001', '0:0', '0:0', '0:0', '0:0'])
  }
  t.is(ownerOf(join(dataDirectory, 'volumes/shared/sh')), '0:0')
})

withRemapping('a bind mount shows the host’s owners and denies root’s access', async (t) => {
  const Source = await makeLayer()
  await chown(join(Source, 'data'), HOST_UID + 5, HOST_GID + 6)
  const script = 'stat -c %u:%g /host /host/data; touch /host/data/x && touch /host/x 2>&1'
  const Mounts: MountSpec[] = [{ Type: 'bind', Source, Target: '/host' }]
  t.deepEqual(await outputOf(t, { script, container: { Mounts } }), [
    '65534:65534',
    '5:6',
    'touch: /host/x: Permission denied',
  ])
})

withRemapping('a secret keeps its owner when it is replaced', async (t) => {
  const file = (text: string): InjectedFile => {
    const content = Buffer.from(text)
    return { path: '/secret', uid: 1000, gid: 1001, mode: 0o400, content, isSecret: true }
  }
  const script = `show() { echo "$(cat /secret) $(stat -c %u:%g /secret)"; }
    trap show HUP; show; while :; do sleep 0.05; done`
  const options = { script, files: [file('old')], container: { User: 'web' } }
  const { directory } = await startTask(t, fixture(), options)
  await untilOutput(directory, 'old 1000:1001')
  const request = { files: [file('new')], signalNumber: 1, handlerDeadlineMs: 0 }
  const reload = requireCapability(fixture().executor, 'reload')
  await reload.reload(directory, { ...request, signal: timeoutSignal() })
  await t.notThrowsAsync(untilOutput(directory, 'new 1000:1001'))
})

withRemapping('the task controls its own network namespace', async (t) => {
  const gateway = '10.213.47.1'
  const networking = {
    cidr: '10.213.47.2/24',
    gateway,
    bridge: bridgeName(nodeId),
    nameservers: [],
  }
  const script = `echo $(ls /sys/class/net | grep -E '^(eth|lo|sk)')
    cd /proc/sys/net; cat core/somaxconn ipv4/ip_unprivileged_port_start ipv4/ping_group_range
    httpd -p 80 && ping -c 1 -W 5 ${gateway} >/dev/null && echo reached`
  const container = { Sysctls: { 'net.core.somaxconn': '77' } }
  const output = await outputOf(t, { script, networking, container })
  t.deepEqual(output, ['eth0 lo', '77', '0', '0\t65535', 'reached'])
})

withRemapping('a device belongs to the container’s root', async (t) => {
  const devices = [{ source: '/dev/zero', target: '/dev/meter', access: 'rw' }]
  const script = 'stat -c %u:%g /dev/meter; head -c 3 /dev/meter | wc -c'
  t.deepEqual(await outputOf(t, { script, local: { devices } }), ['0:0', '3'])
})

withRemapping(
  'a pseudo-terminal is refused until it belongs to the container’s user',
  async (t) => {
    const terminal = Terminal.open({ rows: 24, columns: 80 })
    t.teardown(() => terminal.output.destroy())
    const source = readlinkSync(`/proc/self/fd/${terminal.descriptor}`)
    const options = {
      script: 'echo ping >/dev/sensor && echo written',
      container: { User: '7' },
      local: { devices: [{ source, target: '/dev/sensor', access: 'rw' }] },
    }
    const message = new RegExp(`run "chown ${HOST_UID + 7} ${source}"`)
    await t.throwsAsync(startTask(t, fixture(), options), { code: 'INVALID_ARGUMENT', message })
    await chown(source, HOST_UID + 7, 0)
    t.deepEqual(await outputOf(t, options), ['written'])
  },
)

withRemapping('a user outside the range is refused', async (t) => {
  const start = startTask(t, fixture(), { container: { User: '70000' } })
  await t.throwsAsync(start, { code: 'INVALID_ARGUMENT', message: /^user 70000: .* 0 to 65535/ })
})

withRemapping('the node’s default applies unless a task opts out', async (t) => {
  await using runtimes = runtimesOf(plain().executor, dataDirectory, {
    added: [],
    remap: 'default',
  })
  const start = async (RunOptions: object): Promise<string> => {
    const base = await testPlan(plain(), { script: 'sleep 600' })
    const plan = { ...base, task: { ...base.task, spec: { ...base.task.spec, RunOptions } } }
    t.teardown(() => plain().executor.remove(plan.directory))
    await runtimes.prepare(plan, { signal: timeoutSignal() })
    const { pid } = await runtimes.start(plan)
    const staging = statSync(new Staging(plan.directory).path, { throwIfNoEntry: false })
    t.is((staging?.mode ?? 0) & 0o077, 0, 'other containers cannot reach the mounts')
    return readFileSync(`/proc/${pid}/uid_map`, 'utf8').trim().split(/\s+/)[1] ?? ''
  }
  t.not(await start({}), '0')
  t.is(await start({ userns: 'host' }), '0')
  await t.throwsAsync(start({ isPrivileged: true }), { message: /^privileged .* --userns=host/ })
})

withRemapping('a node that cannot remap says why, and refuses the task', async (t) => {
  const remap = newIdentifier(COMPONENTS.random)
  await using runtimes = runtimesOf(plain().executor, dataDirectory, { added: [], remap })
  const prepare = runtimes.prepare(await testPlan(plain(), {}), { signal: timeoutSignal() })
  await t.throwsAsync(prepare, { code: 'UNAVAILABLE', message: /cannot use user namespaces/ })
  t.regex(runtimes.describe().remapProblem ?? '', /subuid has no range/)
})

withRemapping('a bind includes the mounts below it, with their own options', async (t) => {
  const Source = await mkdtemp(join(dataDirectory, 'disks-'))
  await chmod(Source, 0o755)
  for (const name of ['closed', 'own']) await mkdir(join(Source, name), { mode: 0o700 })
  await chown(join(Source, 'own'), HOST_UID, 0)
  const disks = {
    'disk/covered': 'ro',
    disk: 'rw',
    frozen: 'ro',
    'own/disk': 'rw',
    'closed/disk': 'rw',
  }
  for (const [name, option] of Object.entries(disks)) {
    await mkdir(join(Source, name), { recursive: true })
    execFileSync('mount', ['-t', 'tmpfs', '-o', option, 'tmpfs', join(Source, name)])
    t.teardown(() => execFileSync('umount', ['--lazy', join(Source, name)]))
  }
  await mkdir(join(Source, 'disk/covered'))
  await chmod(join(Source, 'disk/covered'), 0o777)
  const Mounts: MountSpec[] = [
    { Type: 'bind', Source, Target: '/rw' },
    { Type: 'bind', Source, Target: '/ro', ReadOnly: true },
  ]
  const script = `for disk in /rw/disk /rw/disk/covered /rw/own/disk /rw/frozen /ro/disk; do
    touch $disk/new 2>/dev/null && echo $disk; done; ls /ro/disk`
  const output = await outputOf(t, { script, container: { Mounts } })
  t.deepEqual(output, ['/rw/disk', '/rw/disk/covered', '/rw/own/disk', 'covered', 'new'])
  t.true(existsSync(join(Source, 'disk/new')))
})
