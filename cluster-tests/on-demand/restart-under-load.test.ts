/**
 * Restarts a daemon, as an upgrade does, while clients send requests through another node. No
 * request may fail.
 */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { until, type Daemon } from '../../scripts/daemon-process.ts'
import { Load, describeFailure, type LoadReport } from '../harness/load.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { createWeb, nodeIdOf, pids } from '../harness/web.ts'

/** Sends requests through the first node before, during and after a restart of `daemon`. */
async function loadDuringRestart(swarm: TestSwarm, daemon: Daemon, port: number) {
  const load = new Load(swarm.node(0).host, port)
  try {
    await untilMoreRequests(load)
    const startedAt = performance.now()
    await daemon.kill('SIGTERM')
    await untilMoreRequests(load)
    await daemon.start()
    await swarm.untilReady(swarm.node(0), swarm.daemons.length)
    const downtimeMs = Math.round(performance.now() - startedAt)
    await untilMoreRequests(load)
    return { ...(await load.stop()), downtimeMs }
  } finally {
    await load.stop()
  }
}

async function untilMoreRequests(load: Load): Promise<void> {
  const target = load.requests + 200
  await until('200 more requests', async () => Promise.resolve(load.requests >= target))
}

function logReport(
  t: ExecutionContext,
  report: LoadReport & { readonly downtimeMs: number },
): void {
  const { requests, failures, slowest, downtimeMs } = report
  const slowestMs = Math.round(slowest?.durationMs ?? 0)
  t.log(
    `${requests} requests, ${failures.length} failed, slowest ${slowestMs} ms; down ${downtimeMs} ms`,
  )
  for (const failure of failures) t.log(describeFailure(failure))
}

test.serial('no request fails while a node without replicas restarts (long)', async (t) => {
  await using swarm = new TestSwarm(3, 41)
  await swarm.start()
  await swarm.form(3)
  await swarm.tolerateSlowStarts()
  const last = swarm.node(2)
  const constraint = `node.id!=${await nodeIdOf(last)}`
  const tasks = await createWeb(swarm, 3, 8045, '--constraint', constraint)
  const before = pids(tasks)
  const report = await loadDuringRestart(swarm, last, 8045)
  logReport(t, report)
  t.deepEqual(report.failures, [])
  t.deepEqual(pids(await swarm.untilRunning(swarm.node(0), 3)), before)
})

test.serial(
  'a replica keeps its process and no request fails while its node restarts',
  async (t) => {
    await using swarm = new TestSwarm(3, 42)
    await swarm.start()
    await swarm.form(3)
    await swarm.tolerateSlowStarts()
    const before = pids(await createWeb(swarm, 3, 8046))
    for (const daemon of [swarm.node(2), swarm.node(1)]) {
      const report = await loadDuringRestart(swarm, daemon, 8046)
      logReport(t, report)
      t.deepEqual(report.failures, [])
      t.is(report.responses.length, 3)
    }
    t.deepEqual(pids(await swarm.untilRunning(swarm.node(0), 3)), before)
  },
)
