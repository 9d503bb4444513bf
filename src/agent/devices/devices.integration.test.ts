/**
 * Tests tasks with devices in real containers. Links to the kernel's memory devices stand in for
 * udev's links, so removing one looks like a device whose number another device has taken.
 */
import { mkdtempSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { silentLogger } from '../../base/log.ts'
import { systemClock } from '../../base/clock.ts'
import { timeoutSignal, until } from '../../base/testing/until.ts'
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
  const reports = new DeviceReports({ clock: systemClock, log: silentLogger })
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

test.serial('a device is withdrawn only after it has been missing for a while', async (t) => {
  const link = new Link().pointTo('/dev/null')
  let nowMs = 0
  let result = Promise.withResolvers<readonly string[]>()
  await using poller = new DevicePoller({
    clock: { ...systemClock, monotonicMs: () => nowMs },
    log: silentLogger,
    onResult: (present) => result.resolve(present),
  })
  const checkAt = (atMs: number): Promise<readonly string[]> => {
    nowMs = atMs
    result = Promise.withResolvers()
    poller.watch([link.path])
    return result.promise
  }
  t.deepEqual(await checkAt(0), [link.path])
  rmSync(link.path)
  t.deepEqual(await checkAt(MISSING_AFTER_MS - 1), [link.path])
  t.deepEqual(await checkAt(MISSING_AFTER_MS), [])
})
