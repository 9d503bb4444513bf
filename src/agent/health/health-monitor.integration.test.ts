import { spawn } from 'node:child_process'
import { mkdtempSync } from 'node:fs'
import { mkdtemp } from 'node:fs/promises'
import { createServer, type AddressInfo, type Server } from 'node:net'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { until } from '../../base/testing/until.ts'
import { at } from '../../base/assert.ts'
import { delay, systemClock, type Clock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { Semaphore } from '../../base/semaphore.ts'
import type { TaskStatus } from '../../store/tables/tasks.ts'
import { successorTaskId } from '../../store/specs/restart-policy.ts'
import { PROJECT_LABEL, type HealthcheckSpec, type RestartPolicy } from '../../store/specs/spec.ts'
import type { Agent } from '../agent.ts'
import type { CheckResult, Executor } from '../../runtime/executor.ts'
import { AgentSuite, NEVER } from '../testing/agent-fixture.ts'
import { TestCluster } from '../testing/test-cluster.ts'
import { REMAINING_PORTS_TIMEOUT_MS, LISTEN_TIMEOUT_MS, monitorTask } from './health-monitor.ts'
import { HEALTH_DEFAULTS } from '../../runtime/health/health-check.ts'
import { readHealthLog } from '../../runtime/health/health-log.ts'
import type { Readiness } from '../../runtime/health/readiness.ts'

const MS = 1_000_000
const suite = await AgentSuite.prepare('health', '10.213.43', ['auto', 'process'])
const { executors } = suite

/** A clock that runs ten times as fast as real time. */
const fastClock: Clock = {
  monotonicMs: () => systemClock.monotonicMs() * 10,
  wallMs: () => systemClock.wallMs(),
  after: (delayMs, callback) => systemClock.after(delayMs / 10, callback),
}

interface Monitor {
  /** The callbacks that were called, in order. */
  readonly calls: string[]
  readonly details: Partial<TaskStatus>[]
  readonly ended: Promise<string | undefined>
}

/** Monitors this process with the fast clock until the test ends. */
function startMonitor(
  t: ExecutionContext,
  readiness: Readiness,
  check: () => Promise<CheckResult> = () => Promise.reject(new Error('no check')),
  {
    directory = mkdtempSync(join(suite.base, 'monitor-')),
    isFrozen = (): boolean => false,
    wasPaused = false,
  } = {},
): Monitor {
  const stop = new AbortController()
  t.teardown(() => stop.abort())
  const calls: string[] = []
  const details: Partial<TaskStatus>[] = []
  const recordCall = (label: string) => (status: Partial<TaskStatus>) => {
    calls.push(label)
    details.push(status)
    return Promise.resolve()
  }
  const required = readiness.type === 'listen' ? readiness.wish.ports : []
  const ports = required.map(({ port }) => ({ targetPort: port, hostPort: port }))
  const task = { id: 'x', directory, pid: process.pid, ports, wasReady: false }
  const startedMs = fastClock.monotonicMs()
  const components = {
    runtimes: {
      check,
      isFrozen: () => Promise.resolve(isFrozen()),
      watchPauses: () => ({ wasPaused, [Symbol.dispose]: () => {} }),
    },
    clock: fastClock,
    log: silentLogger,
  }
  const ended = monitorTask(
    { ...components, checkSlots: new Semaphore(1) },
    {
      ...task,
      readiness,
      startedMs,
      onWaiting: recordCall('waiting'),
      onReady: recordCall('ready'),
    },
    stop.signal,
  )
  return { calls, details, ended }
}

function listenReadiness(...ports: readonly number[]): Readiness {
  const required = ports.map((port) => ({ protocol: 'tcp' as const, port }))
  return { type: 'listen', wish: { ports: required, enough: 'all' } }
}

async function startServer(): Promise<Server & { readonly port: number }> {
  const server = createServer()
  await new Promise<void>((resolve) => server.listen(0, () => resolve()))
  return Object.assign(server, { port: (server.address() as AddressInfo).port })
}

test('a program that never listens counts as running after the deadline', async (t) => {
  const startedMs = fastClock.monotonicMs()
  const monitor = monitorPorts(t, [1])
  await until('the deadline to pass', () => monitor.calls.length === 2)
  t.deepEqual(monitor.calls, ['waiting', 'ready'])
  t.regex(monitor.details[1]?.err ?? '', /^nothing listens on port 1 \(\$SKEIN_PORT_1\): /)
  t.regex(monitor.details[0]?.message ?? '', /waiting for it to listen on/)
  t.regex(monitor.details[1]?.message ?? '', /does not listen on/)
  t.true(fastClock.monotonicMs() - startedMs >= LISTEN_TIMEOUT_MS)
})

test('the error is cleared when a program starts listening late', async (t) => {
  const server = await startServer()
  const { port } = server
  await new Promise((resolve) => server.close(resolve))
  const monitor = monitorPorts(t, [port])
  await until('the deadline to pass', () => monitor.calls.length === 2)
  const lateServer = createServer()
  t.teardown(() => lateServer.close())
  await new Promise<void>((resolve) => lateServer.listen(port, () => resolve()))
  await monitor.ended
  t.deepEqual([monitor.calls, monitor.details[2]], [['waiting', 'ready', 'ready'], {}])
})

test('once one port is open, the deadline for the others is shortened', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const startedMs = fastClock.monotonicMs()
  const noOpenPorts = monitorPorts(t, [1])
  const monitor = monitorPorts(t, [server.port, 1])
  await until(
    'a deadline to pass',
    () => monitor.calls.length === 2 || noOpenPorts.calls.length === 2,
  )
  t.regex(monitor.details[1]?.message ?? '', /does not listen on 1\/tcp/)
  t.true(fastClock.monotonicMs() - startedMs >= REMAINING_PORTS_TIMEOUT_MS)
})

test('a program that is already listening is never reported as waiting', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const monitor = monitorPorts(t, [server.port])
  await monitor.ended
  t.deepEqual([monitor.calls, monitor.details], [['ready'], [{}]])
})

function monitorPorts(t: ExecutionContext, ports: readonly number[]): Monitor {
  return startMonitor(t, listenReadiness(...ports))
}

const CHECK: Readiness = {
  type: 'check',
  check: { ...HEALTH_DEFAULTS, intervalMs: 1_000, argv: ['true'] },
}

test('checks never overlap: while one cannot be killed, later checks count as failed', async (t) => {
  let runs = 0
  const stuck = (): Promise<CheckResult> => {
    runs += 1
    return Promise.resolve({ exitCode: undefined, output: 'killed', hasExited: () => false })
  }
  const monitor = startMonitor(t, CHECK, stuck)
  t.regex((await monitor.ended) ?? '', /^unhealthy container \(its check did not finish;/)
  t.is(runs, 1)
  t.deepEqual(monitor.details, [{ health: 'starting' }])
})

test('a check that fails because the container was paused meanwhile does not count', async (t) => {
  let [runs, isPaused] = [0, false]
  const check = (): Promise<CheckResult> => {
    isPaused = ++runs <= HEALTH_DEFAULTS.retries
    return Promise.resolve({
      exitCode: isPaused ? undefined : 0,
      output: '',
      hasExited: () => true,
    })
  }
  const isFrozen = (): boolean => {
    const wasPaused = isPaused
    isPaused = false
    return wasPaused
  }
  const monitor = startMonitor(t, CHECK, check, { isFrozen })
  await until('the task to be healthy', () => monitor.calls.includes('ready'))
  t.is(runs, HEALTH_DEFAULTS.retries + 1)
})

test('a short pause excuses a failed check, but frequent pauses do not hide a hang', async (t) => {
  let runs = 0
  const check = (): Promise<CheckResult> => {
    runs += 1
    return Promise.resolve({ exitCode: 1, output: '', hasExited: () => true })
  }
  await startMonitor(t, CHECK, check, { wasPaused: true }).ended
  t.is(runs, 2 * HEALTH_DEFAULTS.retries)
})

test('the reason says where to find the check’s output, and does not quote it', async (t) => {
  const output = 'wrong password: hunter2'
  const monitor = startMonitor(t, CHECK, () =>
    Promise.resolve({ exitCode: 1, output, hasExited: () => true }),
  )
  t.is(
    await monitor.ended,
    'unhealthy container (its check exited with code 1; see the output: skein inspect x)',
  )
})

test('the last five results are kept, and a new daemon continues the failing streak', async (t) => {
  const directory = mkdtempSync(join(suite.base, 'monitor-'))
  let runs = 0
  const check = (): Promise<CheckResult> => {
    runs += 1
    return Promise.resolve({
      exitCode: runs <= 3 ? 0 : 1,
      output: `${runs}`,
      hasExited: () => true,
    })
  }
  const readLog = async (): Promise<unknown> => {
    const log = await readHealthLog(directory)
    return [log?.failingStreak, log?.results.map(({ output }) => output).join(' ')]
  }
  await startMonitor(t, CHECK, check, { directory }).ended
  t.deepEqual(await readLog(), [3, '2 3 4 5 6'])
  await startMonitor(t, CHECK, check, { directory }).ended
  t.deepEqual(await readLog(), [4, '3 4 5 6 7'])
})

interface RunOptions {
  readonly check?: HealthcheckSpec
  readonly restart?: RestartPolicy
  readonly tcp?: number
  readonly udp?: number
}

interface Fixture {
  readonly cluster: TestCluster
  /** Returns the states and health values that the store recorded for a task, in order. */
  seen(id: string): string[]
  agent: Agent
  restart(): Promise<void>
  run(script: string, options?: RunOptions): Promise<string>
}

async function createFixture(t: ExecutionContext, executor?: Executor): Promise<Fixture> {
  const dataDirectory = await mkdtemp(join(suite.base, 'data-'))
  const cluster = new TestCluster()
  await cluster.bootstrap(suite.nodeId, suite.subnet)
  const seen = new Map<string, string[]>()
  cluster.store.onCommit((commit) => {
    if (commit.type === 'restored') return
    for (const change of commit.changes) {
      if (change.table !== 'tasks' || change.after === undefined) continue
      const { state, health } = change.after.status
      const label = health === undefined ? state : `${state} ${health}`
      const labels = seen.get(change.id) ?? []
      if (labels.at(-1) !== label) seen.set(change.id, [...labels, label])
    }
  })
  const startAgent = (): Promise<Agent> => suite.start(cluster, dataDirectory, executor)
  const fixture: Fixture = {
    cluster,
    seen: (id) => seen.get(id) ?? [],
    agent: await startAgent(),
    async restart() {
      await this.agent.stop()
      this.agent = await startAgent()
    },
    run(script, { check, restart = NEVER, tcp, udp } = {}) {
      const container = { Image: 'busybox:1', Command: ['sh', '-c', script], StopGracePeriod: 3e8 }
      const spec = {
        ContainerSpec: { ...container, ...(check === undefined ? {} : { Healthcheck: check }) },
        RestartPolicy: restart,
      }
      const target = { publishedPort: 0, publishMode: 'ingress' } as const
      const ports = [
        ...(tcp === undefined ? [] : [{ ...target, protocol: 'tcp', targetPort: tcp } as const]),
        ...(udp === undefined ? [] : [{ ...target, protocol: 'udp', targetPort: udp } as const]),
      ]
      return cluster.assign(suite.nodeId, spec, { address: suite.nextAddress(), ports })
    },
  }
  t.teardown(() => fixture.agent.removeAll())
  return fixture
}

/** A check that passes while a file exists in the task's root. */
function fileCheck(overrides: HealthcheckSpec = {}): HealthcheckSpec {
  const Test = ['CMD-SHELL', 'cat /tmp/well && touch /tmp/seen']
  return { Test, Interval: 50 * MS, Timeout: 5_000 * MS, Retries: 2, ...overrides }
}

/** A `fileCheck` with a long start period, for tasks that create the file themselves. */
function delayedFileCheck(): HealthcheckSpec {
  return fileCheck({ StartPeriod: 60_000 * MS, StartInterval: 50 * MS })
}

/** A script that makes the task unhealthy after a check has passed. */
const BECOME_UNHEALTHY = `touch /tmp/well
  (while [ ! -e /tmp/seen ]; do sleep 0.05; done; sleep 1; rm /tmp/well) &`
const SLEEP = 'trap "exit 0" TERM; while :; do sleep 0.05; done'

// If no executor is available, the tests are still declared, and are reported as skipped.
for (const executor of executors.length === 0 ? [undefined] : executors) {
  const taskTest = (
    title: string,
    body: (t: ExecutionContext, fixture: Fixture) => Promise<void>,
  ): void => {
    suite.test(`${executor?.name ?? 'none'}: ${title}`, async (t) =>
      body(t, await createFixture(t, executor)),
    )
  }

  taskTest('a task is running only after its first check has passed', async (t, fixture) => {
    const check = fileCheck({ Retries: 1000 })
    const id = await fixture.run(`echo up; sleep 0.5; touch /tmp/well; ${SLEEP}`, { check })
    const task = await fixture.cluster.untilState(id, 'running')
    t.is(task.status.health, 'healthy')
    t.deepEqual(fixture.seen(id).slice(-2), ['starting starting', 'running healthy'])
  })

  taskTest(
    'a task that becomes unhealthy is reported, stopped and replaced',
    async (t, fixture) => {
      const restart = { Condition: 'on-failure', Delay: 0 } as const
      const id = await fixture.run(`${BECOME_UNHEALTHY} ${SLEEP}`, {
        check: delayedFileCheck(),
        restart,
      })
      const failed = await fixture.cluster.untilState(id, 'failed')
      t.regex(failed.status.err ?? '', /^task: unhealthy container \(its check exited with code 1;/)
      t.deepEqual(fixture.seen(id).slice(-3), ['running healthy', 'running unhealthy', 'failed'])
      await fixture.cluster.untilState(successorTaskId(id), 'running')
    },
  )

  taskTest(
    'a task that never becomes healthy fails without reaching running',
    async (t, fixture) => {
      const id = await fixture.run('sleep 600', { check: fileCheck() })
      const failed = await fixture.cluster.untilState(id, 'failed')
      t.regex(
        failed.status.err ?? '',
        /^task: non-zero exit \(1(37|43)\): unhealthy container \(its check exited with code 1;/,
      )
      t.true((failed.status.container?.exitCode ?? 0) > 128)
      t.false(fixture.seen(id).some((label) => label.startsWith('running')))
    },
  )

  taskTest(
    'a task stays healthy across an agent restart and is still monitored',
    async (t, fixture) => {
      const check = delayedFileCheck()
      const id = await fixture.run(`${BECOME_UNHEALTHY} ${SLEEP}`, { check })
      await fixture.cluster.untilState(id, 'running')
      await fixture.restart()
      t.is(fixture.cluster.task(id).status.health, 'healthy')
      t.deepEqual(
        fixture.agent.tasks().map((task) => task.status.state === 'failed'),
        [false],
      )
      await fixture.cluster.untilState(id, 'failed')
      const labels = fixture.seen(id)
      const since = labels.slice(labels.indexOf('running healthy'))
      t.deepEqual(since, ['running healthy', 'running unhealthy', 'failed'])
    },
  )

  taskTest(
    'a hanging check delays neither its task’s shutdown nor other tasks',
    async (t, fixture) => {
      const Test = ['CMD', 'sleep', '600']
      const check = { Test, Interval: MS, Timeout: 600e9, StartPeriod: 3600e9 }
      const slow = await Promise.all(
        Array.from({ length: 3 }, () =>
          fixture.run(SLEEP, { check: { ...check, StartInterval: MS } }),
        ),
      )
      await fixture.cluster.until(
        () => slow.every((id) => fixture.seen(id).includes('starting starting')),
        'three tasks to be checked',
      )
      await delay(systemClock, 200)
      await fixture.cluster.untilState(await fixture.run(SLEEP), 'running')
      // The checks outlast every timeout in this test.
      for (const id of slow) await fixture.cluster.setDesiredState(id, 'shutdown')
      for (const id of slow) await fixture.cluster.untilState(id, 'shutdown')
      t.pass()
    },
  )

  taskTest(
    'a task with a published port is running only once it listens on it',
    async (t, fixture) => {
      const listen = 'sleep 0.7; nc -l -p ${SKEIN_PORT_80:-80} >/dev/null & '
      const startedMs = systemClock.monotonicMs()
      const id = await fixture.run(`${listen} ${SLEEP}`, { tcp: 80 })
      const task = await fixture.cluster.untilState(id, 'running')
      t.true(systemClock.monotonicMs() - startedMs > 500)
      t.is(task.status.message, 'started')
      t.true(fixture.seen(id).includes('starting'))
      await fixture.restart()
      t.is(fixture.cluster.task(id).status.state, 'running')
    },
  )
}

suite.test('a node that is cut off doubles the time for a Compose task’s start', async (t) => {
  const fixture = await createFixture(t, at(executors, 0))
  const { cluster } = fixture
  const { meta, ...service } = at(cluster.store.list('services'), 0)
  const object = { ...service, spec: { ...service.spec, Labels: { [PROJECT_LABEL]: 's' } } }
  await cluster.propose([{ type: 'update', table: 'services', object, version: meta.version }])
  const options = { check: fileCheck(), restart: { Delay: 0 } }
  const first = await fixture.run(`sleep 1; touch /tmp/well; ${SLEEP}`, options)
  cluster.partitioned = true
  const isHealthy = ({ status }: { status: TaskStatus }): boolean => status.health === 'healthy'
  await until('a task to be healthy', () => fixture.agent.tasks().some(isHealthy))
  cluster.partitioned = false
  await cluster.until(() => cluster.store.list('tasks').some(isHealthy), 'the report')
  t.regex(cluster.task(first).status.err ?? '', /a restart gets twice as long, up to 30m$/)
  t.true((cluster.store.list('tasks').find(isHealthy)?.status.startTimes?.neededMs ?? 0) > 0)
})

suite.containerTest('a UDP port is awaited in the container’s own network namespace', async (t) => {
  const fixture = await createFixture(t, at(executors, 0))
  const id = await fixture.run(SLEEP, { udp: 53 })
  await fixture.cluster.until(
    () => fixture.seen(id).length > 0 && pidOf(fixture, id) > 0,
    'the task to start',
  )
  await delay(systemClock, 500)
  t.is(fixture.cluster.task(id).status.state, 'starting')
  const bind = "require('dgram').createSocket('udp4').bind(53)"
  const argv = ['-t', String(pidOf(fixture, id)), '-n', process.execPath, '-e', bind]
  const program = spawn('nsenter', argv, { stdio: 'ignore' })
  t.teardown(() => program.kill())
  const { status } = await fixture.cluster.untilState(id, 'running')
  t.is(status.message, 'started')
})

function pidOf(fixture: Fixture, id: string): number {
  return fixture.cluster.store.get('tasks', id)?.status.container?.pid ?? 0
}
