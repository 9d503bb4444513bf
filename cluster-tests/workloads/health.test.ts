/**
 * Tests health and readiness with real daemons and containers under load. Neither the kernel nor
 * the userspace balancer may send a connection to a program that is unhealthy or not yet listening.
 */
import { writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ExecutionContext } from 'ava'
import { testRequiring, type ConditionalTest } from '../../src/base/testing/needs.ts'
import { api, skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { describeFailure } from '../harness/load.ts'
import { startLoad, type LoadProcess } from '../harness/load-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const PORT = 8081
const CLIENT = 3
const REPLICAS = 3

/** Starts listening after a delay, and keeps serving for two seconds after SIGTERM. */
const SLOW_SERVER_SCRIPT = `sleep 1.5; mkdir -p /tmp/w; echo "replica $(hostname)" > /tmp/w/index.html
httpd -f -p 80 -h /tmp/w & trap 'sleep 2; exit 0' TERM; wait`
/** Passes if the server responds and /tmp/unhealthy does not exist. It always fails if `BAD` is set. */
const HEALTH_CHECK = 'test -z "$BAD" && test ! -e /tmp/unhealthy && wget -q -O /dev/null localhost'

/** A swarm, and the details that clients need in order to reach it. */
interface Fixture {
  readonly swarm: TestSwarm
  /** Command prefix for running the clients, which send their requests to `addresses`. */
  readonly wrapper: readonly string[]
  readonly addresses: readonly string[]
}

type Scenario = (t: ExecutionContext, fixture: Fixture) => Promise<void>

async function withKernelBalancer(t: ExecutionContext, body: Scenario): Promise<void> {
  using hosts = new TestHosts('skt-h', '172.31.81', CLIENT + 1)
  await using swarm = new HostSwarm(hosts, CLIENT)
  await swarm.start()
  await swarm.form(CLIENT)
  const wrapper = TestHosts.inside(hosts.names[CLIENT] ?? '')
  await body(t, { swarm, wrapper, addresses: hosts.addresses.slice(0, CLIENT) })
}

async function withUserspaceBalancer(t: ExecutionContext, body: Scenario): Promise<void> {
  await using swarm = new TestSwarm(CLIENT, 81)
  await swarm.start()
  await swarm.form(CLIENT)
  await body(t, { swarm, wrapper: [], addresses: swarm.daemons.map((daemon) => daemon.host) })
}

async function createSlowService({ swarm }: Fixture, ...flags: readonly string[]): Promise<void> {
  const first = swarm.node(0)
  await swarm.loadImage(first)
  const create = ['service', 'create', '--detach', '--name', 'web', '--restart-delay', '0s']
  const publish = ['--publish', `${PORT}:80`, '--replicas', String(REPLICAS)]
  const program = ['--entrypoint', 'sh', IMAGE, '-c', SLOW_SERVER_SCRIPT]
  await skeinOk(first, ...create, ...publish, ...flags, ...program)
  await swarm.untilRunning(first, REPLICAS, 60_000)
}

interface ServiceJson {
  readonly Version: { readonly Index: number }
  readonly Spec: { readonly TaskTemplate: { readonly ContainerSpec: object } }
  readonly UpdateStatus?: { readonly State: string; readonly Message: string }
}

function inspectService({ swarm }: Fixture): Promise<ServiceJson> {
  return api(swarm.node(0).socket, 'GET', '/services/web') as Promise<ServiceJson>
}

/** Deploys a new version by setting an environment variable. */
async function update(fixture: Fixture, variable: string): Promise<void> {
  const { Spec: spec, Version: version } = await inspectService(fixture)
  const { TaskTemplate: template } = spec
  const container = { ...template.ContainerSpec, Env: [variable] }
  const body = { ...spec, TaskTemplate: { ...template, ContainerSpec: container } }
  const path = `/services/web/update?version=${version.Index}`
  await api(fixture.swarm.node(0).socket, 'POST', path, body)
}

async function untilUpdate(fixture: Fixture, state: string): Promise<void> {
  await until(
    `the update state to be ${state}`,
    async () => {
      const { UpdateStatus: status } = await inspectService(fixture)
      return status?.State === state
    },
    120_000,
  )
}

function timestamp(): string {
  return new Date().toISOString()
}

/** Stops the clients and asserts that no request failed. */
async function assertNoFailures(t: ExecutionContext, clients: readonly LoadProcess[]) {
  const reports = await Promise.all(clients.map((client) => client.stop()))
  for (const [index, { requests, failures, slowest: request }] of reports.entries()) {
    const slowest = `slowest ${Math.round(request?.durationMs ?? 0)} ms`
    t.log(`node ${index + 1}: ${requests} requests, ${failures.length} failed, ${slowest}`)
    t.true(requests > 100)
    t.deepEqual(
      failures.map((failure) => describeFailure(failure)),
      [],
    )
  }
}

function startClients({ wrapper, addresses }: Fixture): LoadProcess[] {
  return addresses.map((address) => startLoad({ wrapper, host: address, port: PORT }))
}

/** Scales up and down, then rolls out a new version, while clients send requests to every node. */
async function scaleAndRoll(t: ExecutionContext, fixture: Fixture): Promise<void> {
  const { swarm } = fixture
  await createSlowService(fixture, '--update-monitor', '1s')
  const clients = startClients(fixture)
  await sleep(1_000)
  await skeinOk(swarm.node(0), 'service', 'scale', '--detach', `web=${2 * REPLICAS}`)
  await swarm.untilRunning(swarm.node(0), 2 * REPLICAS, 60_000)
  await sleep(500)
  await skeinOk(swarm.node(0), 'service', 'scale', '--detach', `web=${REPLICAS}`)
  await swarm.untilRunning(swarm.node(0), REPLICAS, 60_000)
  await update(fixture, 'VERSION=2')
  await untilUpdate(fixture, 'completed')
  await assertNoFailures(t, clients)
}

/**
 * Makes one replica unhealthy while it still responds, then deploys a version that is never
 * healthy.
 */
function unhealthyScenario(action: 'pause' | 'rollback'): Scenario {
  return async (t, fixture) => {
    const { swarm } = fixture
    const check = [
      '--health-cmd',
      HEALTH_CHECK,
      '--health-interval',
      '500ms',
      '--health-retries',
      '2',
    ]
    const startupFlags = ['--health-start-period', '6s', '--health-start-interval', '200ms']
    const updateFlags = ['--update-monitor', '1s', '--update-failure-action', action]
    await createSlowService(fixture, ...check, ...startupFlags, ...updateFlags)
    const clients = startClients(fixture)
    await sleep(1_000)
    const [victim] = await swarm.running(swarm.node(0))
    const pid = victim?.Status.ContainerStatus?.PID ?? 0
    writeFileSync(`/proc/${pid}/root/tmp/unhealthy`, '')
    const unhealthySince = Date.now()
    const failed = await until('the unhealthy task to fail', async () => {
      const tasks = await swarm.tasks(swarm.node(0))
      return tasks.find((task) => task.ID === victim?.ID && task.Status.State === 'failed')
    })
    const elapsedMs = Date.now() - unhealthySince
    t.log(`${timestamp()}: stopped ${elapsedMs} ms after it became unhealthy: ${failed.Status.Err}`)
    t.regex(failed.Status.Err ?? '', /^task: (non-zero exit \(\d+\): )?unhealthy container/)
    const healthy = await swarm.untilRunning(swarm.node(0), REPLICAS, 60_000)
    t.true(healthy.every((task) => task.ID !== victim?.ID))
    t.log(`${timestamp()}: replaced`)
    await update(fixture, 'BAD=1')
    await untilUpdate(fixture, action === 'pause' ? 'paused' : 'rollback_completed')
    const { UpdateStatus: status } = await inspectService(fixture)
    t.log(`${timestamp()}: ${status?.State}: ${status?.Message}`)
    const remaining = await swarm.running(swarm.node(0))
    t.is(remaining.length, action === 'pause' ? REPLICAS - 1 : REPLICAS)
    const before = new Set(healthy.map((task) => task.ID))
    t.is(
      remaining.filter((task) => before.has(task.ID)).length,
      REPLICAS - 1,
      'only one replica must have been updated',
    )
    await assertNoFailures(t, clients)
  }
}

interface BalancerKind {
  readonly name: string
  readonly run: (t: ExecutionContext, body: Scenario) => Promise<void>
  readonly test: ConditionalTest
  readonly action: 'pause' | 'rollback'
  /** Suffix for the test titles. */
  readonly tag: string
}

const hostTest = testRequiring('namespaces', 'nftables')
const KINDS: readonly BalancerKind[] = [
  { name: 'kernel', run: withKernelBalancer, test: hostTest, action: 'rollback', tag: '' },
  {
    name: 'userspace',
    run: withUserspaceBalancer,
    test: testRequiring(),
    action: 'pause',
    tag: ' (long)',
  },
]

for (const { name, run, test, action, tag } of KINDS) {
  test.serial(
    `${name}: slow programs receive no connections before they listen (long)`,
    async (t) => {
      await run(t, scaleAndRoll)
    },
  )
  test.serial(
    `${name}: an unhealthy replica is replaced and a bad update is stopped${tag}`,
    async (t) => {
      await run(t, unhealthyScenario(action))
    },
  )
}
