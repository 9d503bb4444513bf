/**
 * Tests nodes without root or a container runtime. Such nodes run tasks as supervised processes and
 * report that they do so.
 */
import { chmodSync, chownSync, existsSync, mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { at } from '../../src/base/assert.ts'
import { NOBODY, testRequiring } from '../../src/base/testing/needs.ts'
import { skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { distinctResponses, fetchText } from '../harness/http.ts'
import { scrape } from '../harness/metrics.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { createWeb, nodeIdOf, pids } from '../harness/web.ts'

const test = testRequiring('root', 'nobody')

const AS_NOBODY = [
  ...['setpriv', `--reuid=${NOBODY}`, `--regid=${NOBODY}`, '--clear-groups'],
  ...['--bounding-set=-all', '--no-new-privs'],
]

/** Creates a swarm of daemons that can write only to their own directories. */
function unprivilegedSwarm(size: number, subnet: number): TestSwarm {
  const settings = { wrapper: AS_NOBODY, env: { HOME: '/nonexistent', XDG_CACHE_HOME: '' } }
  const swarm = new TestSwarm(
    size,
    subnet,
    Array.from({ length: size }, () => settings),
  )
  chmodSync(swarm.directory, 0o755)
  chownSync(swarm.directory, NOBODY, NOBODY)
  for (const daemon of swarm.daemons) {
    mkdirSync(daemon.dataDirectory)
    chownSync(daemon.dataDirectory, NOBODY, NOBODY)
  }
  return swarm
}

function untilBothRespond(daemon: Daemon): Promise<boolean> {
  return until(`both replicas through ${daemon.host}`, async () => {
    return (await distinctResponses(daemon.host, 8044, 4)).size === 2
  })
}

async function checkReports(t: ExecutionContext, daemon: Daemon): Promise<void> {
  const info = await skeinOk(daemon, 'info')
  t.log(/Executor.*\n.*/.exec(info)?.[0])
  t.regex(info, /Executor: process/)
  t.regex(info, /containers need root: this process is not root/)
  t.regex(await skeinOk(daemon, 'node', 'inspect', 'self'), /"skein.executor": "process"/)
  const metrics = await scrape(daemon)
  t.true(metrics.value('container_memory_working_set_bytes') > 0)
  t.true(metrics.value('container_cpu_usage_seconds_total') >= 0)
}

/** Kills both daemons. The processes must survive, and the new daemons must adopt them. */
async function checkAdoption(t: ExecutionContext, swarm: TestSwarm): Promise<void> {
  const before = pids(await swarm.running(swarm.node(0)))
  await swarm.tolerateSlowStarts()
  await Promise.all(swarm.daemons.map((daemon) => daemon.kill('SIGKILL')))
  await swarm.start()
  for (const daemon of swarm.daemons) await untilBothRespond(daemon)
  for (const pid of before) t.notThrows(() => process.kill(pid, 0), 'the process must keep running')
  t.deepEqual(pids(await swarm.untilRunning(swarm.node(0), 2)), before)
}

test.serial(
  'a replica that was restarted without a leader gets its neighbour’s traffic (long)',
  async (t) => {
    // Each run of a plain process has a new port, so a balancer cannot reach it by accident.
    await using swarm = unprivilegedSwarm(3, 44)
    await swarm.start()
    await swarm.form(1)
    const tasks = await createWeb(swarm, 1, 8044, '--constraint', 'node.hostname==n3')
    const neighbour = swarm.node(1)
    const untilAnswer = (old?: string): Promise<string> =>
      until('the replica to answer through its neighbour', async () => {
        return [...(await distinctResponses(neighbour.host, 8044, 1))].find((text) => text !== old)
      })
    const before = await untilAnswer()

    await swarm.node(0).kill('SIGKILL')
    process.kill(
      at(
        pids(tasks).filter((pid) => pid > 0),
        0,
      ),
      'SIGKILL',
    )
    const after = await untilAnswer(before)
    await neighbour.kill('SIGKILL')
    await neighbour.start()
    t.is(await untilAnswer(before), after)
  },
)

test.serial(
  'unprivileged nodes serve a port, adopt and restart processes, keep logs and clean up',
  async (t) => {
    await using swarm = unprivilegedSwarm(2, 44)
    await swarm.start()
    await swarm.form(1)
    const [first, second] = [swarm.node(0), swarm.node(1)]
    const secondId = await nodeIdOf(second)
    const tasks = await createWeb(swarm, 2, 8044)
    t.is(new Set(tasks.map((task) => task.NodeID)).size, 2, 'each node must have one replica')
    for (const daemon of swarm.daemons) await untilBothRespond(daemon)
    await checkReports(t, first)
    await checkAdoption(t, swarm)

    const victim = tasks.find((task) => task.NodeID === secondId)
    process.kill(victim?.Status.ContainerStatus?.PID ?? 0, 'SIGKILL')
    await until('a replacement on the same node', async () => {
      const running = await swarm.running(first)
      return (
        running.length === 2 &&
        running.some((task) => task.NodeID === secondId) &&
        running.every((task) => task.ID !== victim?.ID)
      )
    })
    t.regex(await skeinOk(first, 'service', 'ps', 'web'), /Failed/)
    await untilBothRespond(first)

    await skeinOk(
      first,
      ...['service', 'create', '--detach', '--name', 'talker', '--restart-condition', 'none'],
      ...['--constraint', `node.id==${secondId}`, IMAGE, 'sh', '-c', 'echo spoken; exit 3'],
    )
    const talker = await until('the talker task to exit', async () => {
      return (await swarm.tasks(first)).find((task) => task.Status.ContainerStatus?.ExitCode === 3)
    })
    const output = join(second.dataDirectory, 'tasks', talker.ID, 'stdout.log')
    t.is(readFileSync(output, 'utf8'), 'spoken\n')

    await skeinOk(second, 'swarm', 'leave')
    t.false(existsSync(output))
    t.deepEqual(swarm.containerPids([second]), [], 'no process may remain on the node that left')
    await until('both replicas on the first node', async () => {
      return (await swarm.running(first)).filter((task) => task.NodeID !== secondId).length === 2
    })
  },
)

test.serial('without a leader, a restarted process responds on its new port (long)', async (t) => {
  await using swarm = unprivilegedSwarm(2, 45)
  await swarm.start()
  await swarm.form(1)
  const [first, second] = [swarm.node(0), swarm.node(1)]
  await createWeb(swarm, 2, 8045)
  await first.kill('SIGKILL')
  const [before] = swarm.containerPids([second])
  process.kill(before ?? 0, 'SIGKILL')
  await until('a replacement process', async () => {
    const current = swarm.containerPids([second])
    return Promise.resolve(current.length === 1 && current[0] !== before)
  })
  await until('its own replica to respond', () => fetchText(second.host, 8045))
  await first.start()
  await swarm.untilReady(first, 2)
  for (const daemon of swarm.daemons) {
    await until(
      'both replicas to respond',
      async () => (await distinctResponses(daemon.host, 8045, 4)).size === 2,
    )
  }
  // The replica can get traffic before its restart is committed.
  t.is((await swarm.untilRunning(first, 2)).length, 2)
})
