/**
 * Cases for changes that clients must not notice: replicas being added or removed, and daemons
 * restarting.
 */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Case } from '../ipvs/case.ts'
import { until } from '../../scripts/daemon-process.ts'
import { nodeIdOf } from '../harness/web.ts'
import { summarize, clusterCase, untilSpread } from './cluster-case.ts'
import { Stream, startLoad, type RequestResults } from './requests.ts'
import { REPLICAS } from './shared-cluster.ts'
import { HOSTS, RUNNING_TIMEOUT_MS, progress, type TestCluster } from './test-cluster.ts'

const REQUESTS_MIN = 10
/** How long the load continues after the last change. */
const TRAILING_LOAD_MS = 3_000

export const CHANGE_CASES: readonly Case[] = [
  clusterCase(
    'no request fails while a service is scaled, updated and drained',
    async (cluster, note) => {
      await underLoad(cluster, note, async () => {
        await cluster.scale('web', REPLICAS + 2)
        await cluster.swarm.untilRunning(cluster.swarm.node(0), REPLICAS + 3, RUNNING_TIMEOUT_MS)
        await cluster.scale('web', REPLICAS)
        await untilReplicas(cluster, () => true)
        progress('scaled')
      })
      await underLoad(cluster, note, async () => {
        const before = new Set((await cluster.tasksOf('web')).map((task) => task.ID))
        await cluster.update('/services/web', ({ TaskTemplate }) => {
          const template = TaskTemplate as { readonly ForceUpdate?: number }
          return { TaskTemplate: { ...template, ForceUpdate: (template.ForceUpdate ?? 0) + 1 } }
        })
        await untilReplicas(cluster, (id) => !before.has(id))
        progress('updated')
      })
      await underLoad(cluster, note, async () => {
        const node = await nodeIdOf(cluster.swarm.node(2))
        await setAvailability(cluster, node, 'drain')
        await until(
          'the node to be empty',
          async () => {
            const tasks = await cluster.swarm.tasks(cluster.swarm.node(0))
            const remaining = tasks.filter(
              (task) => task.NodeID === node && task.Status.State === 'running',
            )
            return remaining.length === 0
          },
          RUNNING_TIMEOUT_MS,
        )
        await untilReplicas(cluster, () => true)
        await setAvailability(cluster, node, 'active')
        progress('drained')
      })
    },
  ),

  clusterCase('daemon restarts neither break nor refuse connections', async (cluster, note) => {
    await untilSpread(cluster)
    const streams = Array.from({ length: HOSTS }, (_, host) => {
      return new Stream(cluster.client, cluster.published(host, 'ticks'))
    })
    await until('all streams to receive data', async () => streams.every(({ lines }) => lines > 2))
    await underLoad(cluster, note, async () => {
      const [first, second] = [cluster.swarm.node(1), cluster.swarm.node(2)]
      await Promise.all([first.kill('SIGTERM'), second.kill('SIGKILL')])
      await Promise.all([first.start(), second.start()])
      await cluster.swarm.untilReady(cluster.swarm.node(0), HOSTS)
      progress('restarted')
    })
    const lines = streams.map((stream) => stream.lines)
    await until('all streams to receive more data', async () =>
      streams.every((stream, index) => stream.lines > (lines[index] ?? 0) + 2),
    )
    assert.ok(streams.every(({ isOpen }) => isOpen))
    note(`streams through hosts 1, 2, 3: open, ${lines.join('/')} ticks by the end of the restart`)
    for (const stream of streams) stream.close()
    assert.equal((await cluster.tasksOf('web')).length, REPLICAS)
  }),
]

/** Applies a change while sending requests through every host. */
async function underLoad(
  cluster: TestCluster,
  note: (text: string) => void,
  change: () => Promise<void>,
): Promise<void> {
  const hosts = Array.from({ length: HOSTS }, (_, host) => host)
  const loads = hosts.map((host) => startLoad(cluster.client, cluster.published(host)))
  let results: readonly RequestResults[]
  try {
    await change()
    await sleep(TRAILING_LOAD_MS)
  } finally {
    results = await Promise.all(loads.map((generator) => generator.stop()))
    for (const [host, result] of results.entries()) {
      note(`host ${host + 1} under load: ${summarize(result)}`)
    }
  }
  for (const { sent, failed } of results) {
    assert.ok(sent > REQUESTS_MIN)
    assert.equal(failed, 0, 'no request may fail')
  }
}

async function untilReplicas(
  cluster: TestCluster,
  isDesired: (id: string) => boolean,
): Promise<void> {
  await until(
    'exactly the desired replicas',
    async () => {
      const tasks = await cluster.tasksOf('web')
      return tasks.length === REPLICAS && tasks.every(({ ID }) => isDesired(ID))
    },
    RUNNING_TIMEOUT_MS,
  )
}

async function setAvailability(
  cluster: TestCluster,
  node: string,
  availability: string,
): Promise<void> {
  await cluster.update(`/nodes/${node}`, () => ({ Availability: availability }))
}
