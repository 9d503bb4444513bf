/** Follows identities through renewals, changes of the label, a locked manager and wrong clocks. */
import { existsSync } from 'node:fs'
import test from 'ava'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { at, defined } from '../../src/base/assert.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { findMissingContainerSupport } from '../../src/runtime/testing/executors.ts'
import { WorkloadClient, next } from '../../src/features/spiffe/workload/testing/workload-client.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { IMAGE, type TaskJson } from '../harness/swarm.ts'
import { fetchIdentity, workloadClient, workloadSocket } from '../harness/workload-api.ts'
import { CLOCK_AT_1970, FROM_SOURCES } from '../harness/wrong-clock.ts'

const missing = firstMissing('namespaces', 'nftables') ?? (await findMissingContainerSupport())
const identityTest = testUnless(missing).serial

const IDENTITY = ['--label', 'skein.identity=on']
const SLEEP = ['--stop-grace-period', '1ms', '--entrypoint', 'sleep', IMAGE, '600']

const managerEnv: Record<string, string> = {}
const workerEnv: Record<string, string> = {}

let hosts: TestHosts
let swarm: HostSwarm
let manager: Daemon
let worker: Daemon

test.before(async () => {
  if (missing !== undefined) return
  hosts = new TestHosts('idrn', '10.241.0', 2)
  swarm = new HostSwarm(hosts, 2, [
    { env: managerEnv, program: FROM_SOURCES },
    { env: workerEnv, program: FROM_SOURCES },
  ])
  manager = swarm.node(0)
  worker = swarm.node(1)
  await swarm.start()
  await swarm.form(1)
  await Promise.all([swarm.tolerateSlowStarts(), swarm.loadImage()])
  await skeinOk(manager, 'identity', 'update', '--lifetime', '10s')
})
test.after.always(async () => {
  if (missing !== undefined) return
  await swarm[Symbol.asyncDispose]()
  hosts[Symbol.dispose]()
})

async function create(name: string, role: string, ...flags: readonly string[]): Promise<void> {
  const placement = ['--constraint', `node.role==${role}`, '--restart-delay', '1ms']
  await skeinOk(
    manager,
    'service',
    'create',
    '-d',
    '--name',
    name,
    ...placement,
    ...flags,
    ...SLEEP,
  )
}

function runningTask(name: string, replaced?: TaskJson): Promise<TaskJson> {
  return until(`a new task of ${name}`, async () => {
    return (await runningTasks(manager, name)).find(({ ID }) => ID !== replaced?.ID)
  })
}

function hasSocket({ Status }: TaskJson): boolean {
  return existsSync(workloadSocket(Status.ContainerStatus?.PID))
}

identityTest('the socket follows the label through updates and a rollback', async (t) => {
  await create('web', 'worker')
  let task = await runningTask('web')
  t.false(hasSocket(task))
  for (const [flags, expected] of [
    [['--label-add', 'skein.identity=on'], true],
    [['--label-rm', 'skein.identity'], false],
    [['--rollback'], true],
  ] as const) {
    await skeinOk(manager, 'service', 'update', '-d', ...flags, 'web')
    task = await runningTask('web', task)
    t.is(hasSocket(task), expected, flags.join(' '))
  }
  t.regex((await fetchIdentity(task)).spiffeId, /\/web$/)
})

identityTest("a job's certificate is renewed after its first task has ended", async (t) => {
  const mode = ['--mode', 'replicated-job', '--replicas', '2', '--max-concurrent', '2']
  await create('job', 'worker', ...mode, '--restart-condition', 'on-failure', ...IDENTITY)
  const runningJobs = async (): Promise<readonly TaskJson[]> => {
    const filters = encodeURIComponent(JSON.stringify({ service: ['job'] }))
    const tasks = (await api(manager.socket, 'GET', `/tasks?filters=${filters}`)) as TaskJson[]
    return tasks.filter(({ Status }) => Status.State === 'running')
  }
  const originals = await until('both tasks', async () => {
    const tasks = await runningJobs()
    return tasks.length === 2 && tasks
  })
  // Replace them one at a time, so that the node keeps its credential.
  for (const { ID: id, Status } of originals) {
    process.kill(defined(Status.ContainerStatus?.PID, 'a process ID'), 'SIGKILL')
    await until('a replacement', async () => {
      const tasks = await runningJobs()
      return tasks.length === 2 && tasks.every(({ ID }) => ID !== id)
    })
  }
  const task = at(await runningJobs(), 0)
  const { tls } = await fetchIdentity(task)
  await t.notThrowsAsync(
    until('a renewal', async () => (await fetchIdentity(task)).tls.cert !== tls.cert),
  )
  await skeinOk(manager, 'service', 'rm', 'job')
})

identityTest('a short-lived certificate is renewed, and its expiry is reported', async (t) => {
  using client = workloadClient(await runningTask('web'))
  const updates = client.watchSvid()
  const before = await next(updates)
  const renewed = await next(updates)
  t.true(renewed.certificate.validToDate > before.certificate.validToDate)

  const status = async () => (await skein(worker, 'status')).stdout
  hosts.setLink(1, 'down')
  await until('the problem', async () => /\/web has expired/.test(await status()))
  // The certificate may expire before the worker notices that the link is down.
  await until('its cause', async () => {
    const { stderr } = await skein(worker, 'info')
    if (/\/web has expired: .*no manager is reachable/.test(stderr)) return true
    throw new Error(stderr)
  })
  hosts.setLink(1, 'up')
  await until('a renewal', async () => !(await status()).includes('/web'), 60_000)
})

identityTest('a locked manager serves and signs again once it is unlocked', async (t) => {
  await create('api', 'manager', ...IDENTITY)
  const [server, web] = [await runningTask('api'), await runningTask('web')]
  await skeinOk(manager, 'swarm', 'update', '--autolock')
  const key = (await skeinOk(manager, 'swarm', 'unlock-key', '-q')).trim()
  await manager.restart()
  await t.throwsAsync(fetchIdentity(server))
  using client = workloadClient(web)
  await t.throwsAsync(client.fetchToken(['api']), { code: 14 })

  await api(manager.socket, 'POST', '/swarm/unlock', { UnlockKey: key })
  const { spiffeId } = await until('the socket', () => fetchIdentity(server).catch(() => undefined))
  t.regex(spiffeId, /\/api$/)
  await until('a token', () => client.fetchToken(['api']).catch(() => undefined))
})

identityTest('a manager that starts in 1970 keeps valid certificates in use', async (t) => {
  await skeinOk(manager, 'swarm', 'update', '--autolock=false')
  await skeinOk(manager, 'identity', 'update', '--lifetime', '1h')
  const stored = await until('a longer certificate', async () => {
    const { certificate } = await fetchIdentity(await runningTask('api'))
    const isLonger = certificate.validToDate.getTime() > Date.now() + 60_000
    return isLonger && certificate
  })
  await swarm.cutPower(manager)
  Object.assign(managerEnv, CLOCK_AT_1970)
  await manager.start()
  await until('the warning', async () => {
    const { stdout, stderr } = await skein(manager, 'info')
    return /\/api cannot be renewed: the managers' clocks are behind/.test(stdout + stderr)
  })
  const { certificate } = await until('the restarted task', async () => {
    return await fetchIdentity(await runningTask('api')).catch(() => undefined)
  })
  t.is(certificate.serialNumber, stored.serialNumber)
})

identityTest('a lone worker in 1970 restarts its task with the stored certificate', async (t) => {
  const { certificate } = await fetchIdentity(await runningTask('web'))
  hosts.setLink(1, 'down')
  await swarm.cutPower(worker)
  Object.assign(workerEnv, CLOCK_AT_1970)
  await worker.start()
  const socket = await until('the restarted task', async () => {
    const path = workloadSocket(swarm.containerPids([worker])[0])
    return existsSync(path) && path
  })
  using client = new WorkloadClient(socket)
  t.is((await client.fetchSvid()).certificate.serialNumber, certificate.serialNumber)
})

identityTest('a manager lists a worker whose new certificate has already expired', async (t) => {
  await worker.kill('SIGTERM')
  workerEnv['NODE_OPTIONS'] = ''
  hosts.setLink(1, 'up')
  await skeinOk(manager, 'identity', 'update', '--lifetime', '10s')
  await skeinOk(manager, 'identity', 'rotate', '--force')
  await worker.start()
  let checks = 0
  const report = await until(
    'the problem',
    async () => {
      // A change to its record makes the worker report without waiting for a minute.
      await skein(manager, 'node', 'update', '--label-add', `check=${(checks += 1)}`, 'n2')
      const { stdout } = await skein(manager, 'status')
      return stdout.includes('/web has expired') && stdout
    },
    60_000,
  )
  t.regex(report, /run on n2: skein info/)
})
