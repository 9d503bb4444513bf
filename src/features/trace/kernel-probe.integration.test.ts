/** Runs the eBPF programs in this machine's kernel, on processes in cgroups that the tests create. */
import { execFile } from 'node:child_process'
import { createHash, randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, rmdirSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { TraceEvent } from './api-types.ts'
import { systemClock } from '../../base/clock.ts'
import { firstMissing, testUnless } from '../../base/testing/needs.ts'
import { SOURCE_SHA256 } from './bpf-object.ts'
import { KernelProbe } from './kernel-probe.ts'

const V2 = ['/sys/fs/cgroup', '/sys/fs/cgroup/unified'].find((path) =>
  existsSync(`${path}/cgroup.controllers`),
)
/** Hybrid hosts have both kinds of hierarchy. */
const HIERARCHIES = [V2, '/sys/fs/cgroup/pids']
  .filter((path) => path !== undefined)
  .filter(existsSync)

const NEEDS = ['root', 'bpf', 'busybox', 'namespaces'] as const
const noCgroup2 = V2 === undefined ? { need: 'cgroup2', reason: 'it is not mounted' } : undefined
const kernelTest = testUnless(firstMissing(...NEEDS) ?? noCgroup2)

/** Returns a task ID, and a function that runs a command in a cgroup below that task's. */
function createTask(t: ExecutionContext, hierarchy = V2 ?? '') {
  const id = randomBytes(13).toString('hex').slice(1)
  const cgroup = join(hierarchy, id, 'child')
  const run = async (...command: string[]): Promise<void> => {
    mkdirSync(cgroup, { recursive: true })
    const enter = 'ip link set lo up && echo $$ >"$0/cgroup.procs" && exec "$@"'
    await promisify(execFile)('unshare', [
      '--net',
      '/bin/busybox',
      'sh',
      '-c',
      enter,
      cgroup,
      ...command,
    ])
  }
  t.teardown(() => {
    for (const path of [cgroup, join(hierarchy, id)].filter(existsSync)) rmdirSync(path)
  })
  return { id, run }
}

function readAll(probe: KernelProbe): { events: TraceEvent[]; lost: number } {
  const all = { events: [] as TraceEvent[], lost: 0 }
  for (;;) {
    const { events, lost } = probe.read()
    all.events.push(...events)
    all.lost += lost
    if (events.length === 0) return all
  }
}

test('the compiled object is up to date', (t) => {
  const source = readFileSync(join(import.meta.dirname, '../../../native/bpf/trace.c'))
  t.is(createHash('sha256').update(source).digest('hex'), SOURCE_SHA256, 'run npm run build:bpf')
})

kernelTest(
  'only the programs of watched tasks are reported, in each cgroup hierarchy',
  async (t) => {
    using probe = await KernelProbe.attach(systemClock)
    for (const hierarchy of HIERARCHIES) {
      const [task, other] = [createTask(t, hierarchy), createTask(t, hierarchy)]
      probe.watch(task.id, 7)
      await other.run('/bin/true', 'other')
      await task.run('/bin/true', 'two words', '', 'ü')
      probe.unwatch(task.id)
      await task.run('/bin/true', 'later')
      const { events } = readAll(probe)
      t.is(events.length, 1, hierarchy)
      t.like(events[0], {
        Type: 'exec',
        TaskID: task.id,
        Slot: 7,
        ParentPID: process.pid,
        UID: 0,
        Command: 'true',
        Path: '/bin/true',
        Truncated: false,
      })
      t.deepEqual(events[0]?.Type === 'exec' && events[0].Args, ['/bin/true', 'two words', '', 'ü'])
    }
  },
)

kernelTest('long arguments are truncated and marked', async (t) => {
  using probe = await KernelProbe.attach(systemClock)
  const task = createTask(t)
  probe.watch(task.id, 1)
  await task.run('/bin/true', 'x'.repeat(5000))
  t.like(readAll(probe).events, [{ Truncated: true, Args: ['/bin/true', 'x'.repeat(2038)] }])
})

testUnless(firstMissing(...NEEDS, 'ipv6') ?? noCgroup2)(
  'TCP and UDP connects are reported for IPv4 and IPv6',
  async (t) => {
    using probe = await KernelProbe.attach(systemClock)
    const task = createTask(t)
    probe.watch(task.id, 1)
    const script = `
    for (const [host, type] of [['127.0.0.9', 'udp4'], ['::1', 'udp6'], ['::ffff:127.0.0.8', 'udp6']]) {
      await new Promise((resolve) => net.connect(8080, host).on('error', resolve))
      await new Promise((resolve) => dgram.createSocket(type).unref().connect(53, host, resolve))
    }`
    await task.run(process.execPath, '--input-type=module', '--eval', script)
    const connects = readAll(probe).events.filter((event) => event.Type === 'connect')
    t.deepEqual(
      connects.map(({ Protocol, Address, Port }) => `${Protocol} ${Address} ${Port}`),
      ['127.0.0.9', '::1', '127.0.0.8'].flatMap((host) => [`tcp ${host} 8080`, `udp ${host} 53`]),
    )
  },
)

kernelTest('every event that does not fit in the buffer is counted', async (t) => {
  using probe = await KernelProbe.attach(systemClock)
  const task = createTask(t)
  probe.watch(task.id, 1)
  await task.run(
    '/bin/busybox',
    'sh',
    '-c',
    'i=1; while [ $i -lt 500 ]; do /bin/busybox true; i=$((i+1)); done',
  )
  const { events, lost } = readAll(probe)
  t.true(lost > 0)
  t.is(events.length + lost, 500)
})
