import { createSocket } from 'node:dgram'
import { createServer, type AddressInfo } from 'node:net'
import test from 'ava'
import { defined } from '../../base/assert.ts'
import type { ReadyImage } from '../../image/interfaces.ts'
import type { AllocatedPort } from '../../store/tables/services.ts'
import { PROJECT_LABEL, type ContainerSpec, type RestartPolicy } from '../../store/specs/spec.ts'
import { buildTestImage } from '../../runtime/testing/rootfs.ts'
import { HEALTH_DEFAULTS, effectiveCheck } from '../../runtime/health/health-check.ts'
import type { HealthCheck } from '../../runtime/health/health-check.ts'
import { HealthState } from './health-state.ts'
import { planStart } from './start-time.ts'
import { TestCluster } from '../testing/test-cluster.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { serviceDraft, serviceSpec, taskDraft } from '../../store/testing/fixtures.ts'
import { isConditionMet, findMissingPorts, parseOpenPorts } from './listening.ts'
import { readinessCondition, formatListenCondition } from '../../runtime/health/readiness.ts'
import type { Readiness } from '../../runtime/health/readiness.ts'

const SECOND = 1_000_000_000
const CHECK: HealthCheck = { argv: ['true'], ...HEALTH_DEFAULTS }

function image(config: Partial<ReadyImage['config']>): ReadyImage['config'] {
  return buildTestImage('/none', config).config
}

test('a check uses Docker’s defaults, and CMD-SHELL runs in a shell', (t) => {
  const check = effectiveCheck({ Test: ['CMD-SHELL', 'curl -f localhost || exit 1'] }, image({}))
  t.deepEqual(check, {
    argv: ['/bin/sh', '-c', 'curl -f localhost || exit 1'],
    intervalMs: 30_000,
    timeoutMs: 30_000,
    startPeriodMs: 0,
    startIntervalMs: 5_000,
    retries: 3,
  })
  const shell = ['/bin/bash', '-ec']
  const custom = effectiveCheck({ Test: ['CMD-SHELL', 'x'] }, image({ shell }))
  t.deepEqual(custom?.argv, ['/bin/bash', '-ec', 'x'])
})

test('each setting that a service omits is inherited from its image', (t) => {
  const healthcheck = { Test: ['CMD', 'well', '-q'], Interval: 2 * SECOND, Retries: 7 }
  t.deepEqual(effectiveCheck(undefined, image({ healthcheck })), {
    ...CHECK,
    argv: ['well', '-q'],
    intervalMs: 2_000,
    retries: 7,
  })
  const spec = { Interval: 5 * SECOND, Timeout: SECOND / 2, StartPeriod: SECOND, Test: [] }
  t.deepEqual(effectiveCheck(spec, image({ healthcheck })), {
    ...CHECK,
    argv: ['well', '-q'],
    intervalMs: 5_000,
    timeoutMs: 500,
    startPeriodMs: 1_000,
    retries: 7,
  })
})

test('a Test of NONE or an empty command disables the check, even if the image has one', (t) => {
  const healthcheck = { Test: ['CMD', 'well'] }
  for (const Test of [['NONE'], ['CMD'], ['CMD-SHELL', ''], ['SOMETHING', 'x']]) {
    t.is(effectiveCheck({ Test }, image({ healthcheck })), undefined, Test.join(' '))
  }
  t.is(effectiveCheck({ Interval: SECOND }, image({})), undefined)
  const outOfRange = { Test: ['CMD', 'x'], Interval: -5, Timeout: 1e30, Retries: -1 }
  const check = effectiveCheck(undefined, image({ healthcheck: outOfRange }))
  t.is(check?.intervalMs, HEALTH_DEFAULTS.intervalMs)
  t.is(check?.timeoutMs, 2 ** 31 - 1, 'the timeout is clamped to the timer maximum')
  t.is(check?.retries, HEALTH_DEFAULTS.retries)
})

/**
 * Feeds in one check result per second, starting at second 1, and returns the status after each. In
 * `results`, `+` is a pass and `-` is a failure.
 */
function statuses(results: string, overrides: Partial<HealthCheck>, known?: 'healthy'): string[] {
  const check = { ...CHECK, ...overrides }
  const state = new HealthState(check, { startedMs: 0, known: known ?? 'starting' })
  return results
    .split('')
    .map((result, index) => state.onResult(result === '+', (index + 1) * 1_000))
}

test('one pass makes a task healthy, and consecutive failures make it unhealthy', (t) => {
  t.deepEqual(statuses('-+', {}), ['starting', 'healthy'])
  t.deepEqual(statuses('---', {}), ['starting', 'starting', 'unhealthy'])
  t.deepEqual(statuses('+--+--', {}), Array(6).fill('healthy'), 'the failures are not consecutive')
  t.deepEqual(statuses('+---', {}).at(-1), 'unhealthy')
  t.deepEqual(statuses('-', { retries: 1 }, 'healthy'), ['unhealthy'])
})

test('failures in the start period do not count unless the task has been healthy', (t) => {
  const withStartPeriod = { startPeriodMs: 3_500, retries: 2 }
  t.deepEqual(
    statuses('----', withStartPeriod),
    Array(4).fill('starting'),
    'only the fourth failure counts',
  )
  t.is(statuses('-----', withStartPeriod).at(-1), 'unhealthy')
  t.is(statuses('+--', withStartPeriod).at(-1), 'unhealthy', 'a pass ends the start period')
})

test('the start interval applies until the task is healthy or the start period ends', (t) => {
  const check = { ...CHECK, startPeriodMs: 60_000, startIntervalMs: 100 }
  const initial = { startedMs: 1_000, known: 'starting' } as const
  const state = new HealthState(check, initial)
  t.is(state.delayMs(1_000), 100)
  t.is(state.delayMs(60_999), 100)
  t.is(state.delayMs(61_000), 30_000)
  state.onResult(true, 2_000)
  t.is(state.delayMs(2_000), 30_000)
  t.is(
    new HealthState(CHECK, initial).delayMs(1_000),
    30_000,
    'as in Docker, it needs a start period',
  )
})

test('a start with an allowed time is checked early, which uses up no retries', (t) => {
  const check = { ...CHECK, intervalMs: 86_400_000 }
  const failsAtMs = (allowedMs: number): number => {
    const state = new HealthState(check, { startedMs: 0, known: 'starting', allowedMs })
    let nowMs = 0
    while (state.status === 'starting') state.onResult(false, (nowMs += state.delayMs(nowMs)))
    return nowMs
  }
  t.deepEqual([failsAtMs(1), failsAtMs(1_000_000)], [900_000, 1_000_000])
  const state = new HealthState(check, { startedMs: 0, known: 'starting', allowedMs: 1e9 })
  t.is(state.delayMs(0), check.startIntervalMs)
  state.onResult(true, 5_000)
  t.is(state.delayMs(5_000), check.intervalMs)
  t.is([1, 2, 3].map((n) => state.onResult(false, 5_000 + n)).at(-1), 'unhealthy')
})

test('the time for a start follows earlier tasks, the restart policy and the limit', async (t) => {
  const cluster = new TestCluster()
  await cluster.bootstrap('node', '10.0.0.0/24')
  const Labels = { [PROJECT_LABEL]: 's' }
  const spec = {
    ...serviceSpec('app'),
    Labels,
    UpdateConfig: { FailureAction: 'rollback' as const },
  }
  const updateStatus = { state: 'updating', startedAt: '', message: '' } as const
  await cluster.propose([{ type: 'create', table: 'services', object: serviceDraft('app', spec) }])
  const seconds = (serviceId: string, specVersion: number, RestartPolicy: RestartPolicy = {}) => {
    const task = taskDraft('t', {
      serviceId,
      specVersion,
      spec: { ...spec.TaskTemplate, RestartPolicy },
    })
    const plan = planStart(cluster.store, task as Task, CHECK)
    return plan?.allowedMs && plan.allowedMs / 1000
  }
  const record = (neededMs: number, exceededMs: number) => {
    const status = { ...taskDraft('t').status, startTimes: { neededMs, exceededMs } }
    return cluster.assign('node', spec.TaskTemplate, { serviceId: 'app', specVersion: 1, status })
  }
  t.deepEqual([seconds('service', 1), seconds('app', 1)], [undefined, 90])
  t.is(seconds('app', 1, { Condition: 'none' }), 1800)
  t.is(seconds('app', 1, { MaxAttempts: 3 }), 1800)
  const { meta, ...service } = defined(cluster.store.get('services', 'app'), 'the service')
  const object = { ...service, updateStatus }
  await cluster.propose([{ type: 'update', table: 'services', object, version: meta.version }])
  t.is(seconds('app', 1, { Condition: 'none' }), 90, 'a rollback is not delayed')
  await record(0, 90_000)
  t.deepEqual([seconds('app', 1), seconds('app', 2)], [180, 90])
  await record(100_000, 1_000_000)
  t.deepEqual([seconds('app', 1), seconds('app', 2)], [1800, 200])
})

function port(targetPort: number, protocol: AllocatedPort['protocol'] = 'tcp'): AllocatedPort {
  return { protocol, targetPort, publishedPort: 30_000, publishMode: 'ingress' }
}

function readiness(
  options: {
    readonly ports?: readonly AllocatedPort[]
    readonly networks?: readonly string[]
    readonly container?: Partial<ContainerSpec>
  },
  config: Partial<ReadyImage['config']> = {},
): Readiness | undefined {
  const networks = options.networks?.map((networkId) => ({ networkId, aliases: [] }))
  const task = {
    spec: { ContainerSpec: { Image: 'x', ...options.container } },
    ports: options.ports ?? [],
    ...(networks === undefined ? {} : { networks }),
  }
  return readinessCondition(task, image(config))
}

test('readiness uses the health check, then published ports, then exposed ports', (t) => {
  const exposed = { exposedPorts: ['80/tcp', '53/udp', '9/sctp', '7000-7010', '8080'] }
  const container = { Healthcheck: { Test: ['CMD', 'x'] } }
  t.is(readiness({ ports: [port(80)], container }, exposed)?.type, 'check')
  t.deepEqual(readiness({ ports: [port(80), port(53, 'udp'), port(9, 'sctp')] }, exposed), {
    type: 'listen',
    wish: {
      enough: 'all',
      ports: [
        { protocol: 'tcp', port: 80 },
        { protocol: 'udp', port: 53 },
      ],
    },
  })
  t.is(readiness({}, exposed), undefined, 'a task without networks is unreachable')
  const onNetwork = readiness({ networks: ['front'] }, exposed)
  t.is(
    onNetwork?.type === 'listen' ? formatListenCondition(onNetwork.wish) : '',
    '80/tcp or 53/udp or 8080/tcp',
  )
  t.is(readiness({ networks: ['front'] }), undefined, 'the image exposes no ports')
})

test('all published ports must be open, but one exposed port is enough', (t) => {
  const ports = [80, 81].map((number) => ({ protocol: 'tcp' as const, port: number }))
  const [first, second] = ports
  if (first === undefined || second === undefined) throw new Error('expected two ports')
  t.false(isConditionMet({ ports, enough: 'all' }, [second]))
  t.true(isConditionMet({ ports, enough: 'all' }, []))
  t.true(isConditionMet({ ports, enough: 'any' }, [second]))
  t.false(isConditionMet({ ports, enough: 'any' }, ports))
})

test('the kernel’s socket tables are parsed', (t) => {
  const tcp = `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid
   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1 1 0
   1: 00000000:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 2 1 0
   2: 0500000A:0051 0600000A:C350 01 00000000:00000000 00:00000000 00000000     0        0 3 1 0
`
  const tcp6 = `header
   0: 00000000000000000000000001000000:1F91 0:0 0A
   1: 0000000000000000FFFF00000100007F:1F92 0:0 0A
   2: 00000000000000000000000000000000:01BB 0:0 0A
`
  const options = { protocol: 'tcp', viaLoopback: false } as const
  t.deepEqual(
    [...parseOpenPorts(tcp, options)],
    [80],
    'connections and loopback sockets are ignored',
  )
  t.deepEqual([...parseOpenPorts(tcp, { ...options, viaLoopback: true })], [8080, 80])
  t.deepEqual([...parseOpenPorts(tcp6, options)], [443])
  t.deepEqual([...parseOpenPorts(tcp6, { ...options, viaLoopback: true })], [8081, 8082, 443])
  t.deepEqual([...parseOpenPorts('', options)], [])
})

test('a port is reported as open exactly while a program listens on it', async (t) => {
  const server = createServer()
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', () => resolve()))
  const { port: tcp } = server.address() as AddressInfo
  const socket = createSocket('udp6')
  await new Promise<void>((resolve) => socket.bind(0, () => resolve()))
  const { port: udp } = socket.address()
  const ports = [
    { protocol: 'tcp' as const, port: tcp },
    { protocol: 'udp' as const, port: udp },
  ]
  const query = {
    pid: process.pid,
    condition: { ports, enough: 'all' as const },
    viaLoopback: true,
  }
  t.deepEqual(await findMissingPorts(query), [])
  t.deepEqual(await findMissingPorts({ ...query, viaLoopback: false }), ports.slice(0, 1))
  await new Promise((resolve) => server.close(resolve))
  t.deepEqual(await findMissingPorts(query), ports.slice(0, 1))
  socket.close()
  const unusedPid = 2 ** 22 + 1
  t.deepEqual(await findMissingPorts({ ...query, pid: unusedPid }), ports, 'no such process')
})
