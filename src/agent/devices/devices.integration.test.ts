/**
 * Tests tasks with devices in real containers. Links to the kernel's memory devices stand in for
 * udev's links, so removing one looks like a device whose number another device has taken.
 */
import { mkdtempSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { silentLogger } from '../../base/log.ts'
import { systemClock } from '../../base/clock.ts'
import { timeoutSignal, until } from '../../base/testing/until.ts'
import { CdiDevices } from '../../runtime/classes/cdi-devices.ts'
import { StandInBus, tryOpening } from '../../runtime/testing/stand-in-bus.ts'
import { writeStandInGpu } from '../../runtime/testing/stand-in-gpu.ts'
import { cdiDevice } from '../../store/specs/device-options.ts'
import { successorTaskId } from '../../store/specs/restart-policy.ts'
import type { RunOptions } from '../../store/specs/spec.ts'
import { serviceDraft, serviceSpec, taskSpec } from '../../store/testing/fixtures.ts'
import { testLoops } from '../../store/testing/loops.ts'
import { DeviceReports } from '../device-reports.ts'
import { AgentSuite, NEVER, readLogLines, type AgentFixture } from '../testing/agent-fixture.ts'
import { TestCluster } from '../testing/test-cluster.ts'
import { DevicePoller, MISSING_AFTER_MS } from './device-poller.ts'

const suite = await AgentSuite.prepare('devices', '10.213.135', ['auto', 'process'])

const NO_RESTART = { ...NEVER, Delay: 0 }
const PRINT_NUMBER = 'stat -c %t:%T /dev/sensor'
const POLLER = {
  clock: systemClock,
  log: silentLogger,
  cdi: new CdiDevices([]),
  limitations: { set: (): void => {} },
}

class Link {
  readonly path = join(mkdtempSync(join(suite.base, 'by-id-')), 'usb-0:1')
  readonly options: RunOptions = {
    devices: [{ source: this.path, target: '/dev/sensor', access: 'r' }],
  }

  pointTo(device: string): this {
    symlinkSync(device, `${this.path}.new`)
    renameSync(`${this.path}.new`, this.path)
    return this
  }
}

async function firstLine(fixture: AgentFixture, id: string): Promise<string | undefined> {
  const exists = (): boolean => fixture.agent.tasks().some((task) => task.id === id)
  const hasOutput = async (): Promise<boolean> =>
    exists() && (await readLogLines(fixture, id).catch(() => [])).length > 0
  await until(`output of ${id}`, hasOutput)
  return (await readLogLines(fixture, id))[0]
}

suite.containerTest('a task is killed once its device number is not its own', async (t) => {
  const fixture = await suite.createFixture(t)
  const link = new Link().pointTo('/dev/zero')
  // The agent's own teardown would wait for the grace period.
  t.teardown(() => rmSync(link.path, { force: true }))
  const id = await fixture.run({
    script: `${PRINT_NUMBER}; exec sleep 999`,
    // The program ignores the stop signal, so only SIGKILL can end it before the test times out.
    ContainerSpec: { Image: 'busybox:1', StopGracePeriod: 999e9 },
    RunOptions: link.options,
    RestartPolicy: NO_RESTART,
  })
  t.is(await firstLine(fixture, id), '1:5')
  rmSync(link.path)
  const { status } = await fixture.cluster.untilState(id, 'shutdown')
  t.like(status, { err: `device ${link.path} was unplugged`, container: { exitCode: 137 } })
  const next = successorTaskId(id)
  const reason = `waiting for device ${link.path}`
  await fixture.cluster.until(() => fixture.cluster.task(next).status.err === reason, reason)

  fixture.cluster.partitioned = true
  link.pointTo('/dev/full')
  t.is(await firstLine(fixture, next), '1:7')

  await fixture.agent.stop()
  link.pointTo('/dev/null')
  await fixture.restart()
  t.is(await firstLine(fixture, successorTaskId(next)), '1:3')
  fixture.cluster.partitioned = false
})

/** Starts a task that has the device, and exits with 3 when `exit` is called. */
async function runUntilAsked(fixture: AgentFixture, link: Link) {
  const Source = mkdtempSync(join(suite.base, 'flag-'))
  const id = await fixture.run({
    script: 'until [ -e /flag/exit ]; do sleep 0.05; done; exit 3',
    ContainerSpec: { Image: 'busybox:1', Mounts: [{ Type: 'bind', Source, Target: '/flag' }] },
    RunOptions: link.options,
    RestartPolicy: NO_RESTART,
  })
  await fixture.cluster.untilState(id, 'running')
  return { id, exit: () => writeFileSync(join(Source, 'exit'), '') }
}

suite.containerTest('a restarted agent adopts a task whose device is unchanged', async (t) => {
  const fixture = await suite.createFixture(t)
  const { id, exit } = await runUntilAsked(fixture, new Link().pointTo('/dev/zero'))
  await fixture.restart()
  exit()
  const { status } = await fixture.cluster.untilState(id, 'failed')
  t.is(status.err, 'task: non-zero exit (3)')
})

suite.containerTest('a task that exits after losing its device has not failed', async (t) => {
  const fixture = await suite.createFixture(t)
  const link = new Link().pointTo('/dev/zero')
  const { id, exit } = await runUntilAsked(fixture, link)
  await fixture.agent.stop()
  rmSync(link.path)
  exit()
  const directory = join(fixture.dataDirectory, 'tasks', id)
  await suite.executors[0]?.wait(directory, { signal: timeoutSignal() })
  await fixture.restart()
  const { status } = await fixture.cluster.untilState(id, 'shutdown')
  t.is(status.err, `device ${link.path} was unplugged`)
})

suite.containerTest('a task waits for its CDI spec, and then gets all of its edits', async (t) => {
  const fixture = await suite.createFixture(t)
  const id = await fixture.run({
    script: `echo $GPU_DRIVER $(cat /usr/lib/libgpu.so; id -G; ls /dev/nv*; stat -c %u:%a /dev/nvidia0
      true >/dev/nvidiactl && echo opened)`,
    ContainerSpec: { Image: 'busybox:1', User: '7:7' },
    RunOptions: { devices: [cdiDevice('nvidia.com/gpu=0')] },
    RestartPolicy: NEVER,
  })
  const reason = 'waiting for device nvidia.com/gpu=0: no CDI spec'
  await fixture.cluster.until(
    () => fixture.cluster.task(id).status.err?.startsWith(reason) === true,
    reason,
  )
  writeStandInGpu(join(fixture.dataDirectory, 'cdi'))
  t.is(
    await firstLine(fixture, id),
    'stand-in library 7 44 /dev/nvidia0 /dev/nvidiactl 7:660 opened',
  )
  t.is(readFileSync(join(fixture.dataDirectory, 'cdi/hooks'), 'utf8'), 'ran\n')
})

suite.containerTest(
  'a task outlives changes in its directory, unless they cannot be applied',
  async (t) => {
    const fixture = await suite.createFixture(t)
    using bus = new StandInBus()
    bus.plugIn('001/001', '60:0')
    const id = await fixture.run({
      script: `while sleep 0.05; do ${tryOpening('/dev/bus/usb/002/001')}; done`,
      RunOptions: { devices: [bus.mapping] },
      RestartPolicy: NO_RESTART,
    })
    const { status } = await fixture.cluster.untilState(id, 'running')
    const untilResult = (text: string) =>
      until(text, async () => (await readLogLines(fixture, id)).at(-1) === text)
    bus.unplug('001')
    bus.plugIn('002/001', '1:11')
    await untilResult('opened')
    await fixture.agent.stop()
    bus.unplug('002')
    await fixture.restart()
    await untilResult('missing')
    t.is(fixture.cluster.task(id).status.state, 'running')

    writeFileSync(`/proc/${status.container?.pid}/root/dev/bus/usb/003`, '')
    bus.plugIn('003/001', '60:1')
    const ended = await fixture.cluster.untilState(id, 'shutdown')
    t.regex(ended.status.err ?? '', /^cannot update a device directory.*003 is not a directory/)
    await fixture.cluster.untilState(successorTaskId(id), 'running')
  },
)

suite.test('a node that runs plain processes rejects a privileged task', async (t) => {
  const fixture = await suite.createFixture(t)
  const { cluster, dataDirectory } = fixture
  await fixture.agent.stop()
  fixture.agent = await suite.start(cluster, dataDirectory, suite.executors.at(-1))
  const id = await fixture.run({ script: 'true', RunOptions: { isPrivileged: true } })
  const { status } = await cluster.untilState(id, 'rejected')
  t.regex(status.err ?? '', /^runtime "process" cannot run privileged tasks/)
})

suite.containerTest('only a privileged task runs without a seccomp filter', async (t) => {
  const fixture = await suite.createFixture(t)
  const script = 'grep Seccomp: /proc/self/status'
  for (const [RunOptions, mode] of [
    [{ isPrivileged: true }, '0'],
    [{ deviceRules: ['c 1:11 r'] }, '2'],
  ] as const) {
    const id = await fixture.run({ script, RunOptions, RestartPolicy: NEVER })
    t.is(await firstLine(fixture, id), `Seccomp:\t${mode}`)
  }
})

test.serial('a node reports only the devices that a service asks for', async (t) => {
  const cluster = new TestCluster()
  await cluster.bootstrap(suite.nodeId, suite.subnet)
  const reports = new DeviceReports(POLLER)
  await using loops = testLoops({ store: cluster.store, clock: systemClock })
  loops.add(reports.loop(cluster.store))
  const paths = ['/dev/null', '/dev/no-such-device', '/etc/passwd', '/']
  const devices = paths.map((path) => ({ source: path, target: path, access: 'r' }))
  const spec = serviceSpec('gps', 1, { TaskTemplate: taskSpec({ RunOptions: { devices } }) })
  await cluster.propose([{ type: 'create', table: 'services', object: serviceDraft('gps', spec) }])
  await until('a report', () => reports.describe().devices !== undefined)
  t.deepEqual(reports.describe(), { devices: ['/dev/null'] })
  await cluster.propose([{ type: 'remove', table: 'services', id: 'gps' }])
  await until('an empty report', () => reports.describe().devices === undefined)
})

test.serial('a device is withdrawn, and a damaged spec reported, only after a while', async (t) => {
  const link = new Link().pointTo('/dev/null')
  const specs = join(suite.base, 'specs')
  writeStandInGpu(specs)
  writeFileSync(join(specs, 'damaged.json'), '{')
  const gpu = 'nvidia.com/gpu=1'
  let fault = ''
  let nowMs = 0
  let result = Promise.withResolvers<readonly string[]>()
  await using poller = new DevicePoller({
    clock: { ...systemClock, monotonicMs: () => nowMs },
    log: silentLogger,
    cdi: new CdiDevices([specs]),
    limitations: { set: (_topic, limitation) => void (fault = limitation?.message ?? '') },
    onResult: (present) => result.resolve(present),
  })
  const checkAt = (atMs: number): Promise<readonly string[]> => {
    nowMs = atMs
    result = Promise.withResolvers()
    poller.watch([link.path, gpu, 'nvidia.com/gpu=2'])
    return result.promise
  }
  t.deepEqual(await checkAt(0), [link.path, gpu])
  rmSync(link.path)
  t.deepEqual(await checkAt(MISSING_AFTER_MS - 1), [link.path, gpu])
  t.is(fault, '')
  t.deepEqual(await checkAt(MISSING_AFTER_MS), [gpu])
  t.regex(fault, /^cannot read the CDI spec .*damaged.json/)
})
