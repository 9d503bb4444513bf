/**
 * Tests a node that has lost its leader and all its peers. Its containers are restarted, come back
 * after a power cut and keep serving. When the other nodes return, they all agree and no task runs
 * twice.
 */
import { join } from 'node:path'
import { readdirSync } from 'node:fs'
import test from 'ava'
import { skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { distinctResponses, fetchText } from '../harness/http.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { createWeb, nodeIdOf } from '../harness/web.ts'

/**
 * Returns the container PIDs on a daemon's node. The API cannot report them while a worker has no
 * leader.
 */
function sortedContainerPids(swarm: TestSwarm, daemon: Daemon): number[] {
  return swarm.containerPids([daemon]).toSorted((a, b) => a - b)
}

async function untilNewContainers(
  swarm: TestSwarm,
  daemon: Daemon,
  options: { readonly previous: readonly number[]; readonly count: number },
): Promise<number[]> {
  return until(`${options.count} new containers on ${daemon.options.name}`, async () => {
    const current = sortedContainerPids(swarm, daemon)
    const areAllNew =
      current.length === options.count && !current.some((pid) => options.previous.includes(pid))
    return Promise.resolve(areAllNew && current)
  })
}

function formatElapsed(startedAt: number): string {
  return `${((performance.now() - startedAt) / 1000).toFixed(2)} s`
}

test.serial(
  'an isolated worker keeps its tasks running and restarts them after a crash or reboot',
  async (t) => {
    await using swarm = new TestSwarm(3, 49)
    await swarm.start()
    await swarm.form(1)
    await createWeb(swarm, 3, 8049)
    const [manager, other, isolated] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    const isolatedId = await nodeIdOf(isolated)
    await Promise.all([manager.kill('SIGKILL'), other.kill('SIGKILL')])

    const first = sortedContainerPids(swarm, isolated)
    t.is(first.length, 1)
    let startedAt = performance.now()
    process.kill(first[0] ?? 0, 'SIGKILL')
    const second = await untilNewContainers(swarm, isolated, { previous: first, count: 1 })
    t.log(`restarted without a leader after ${formatElapsed(startedAt)}`)
    await until('its own replica to respond', () => fetchText(isolated.host, 8049))

    await swarm.cutPower(isolated)
    startedAt = performance.now()
    await isolated.start()
    const third = await untilNewContainers(swarm, isolated, { previous: second, count: 1 })
    await until('its own replica to respond', () => fetchText(isolated.host, 8049))
    t.log(`serving ${formatElapsed(startedAt)} after the power cut, without a peer`)
    t.is((await distinctResponses(isolated.host, 8049, 4)).size, 1)
    t.regex(await skeinOk(isolated, 'info'), /Containers: /)

    await manager.start()
    await other.start()
    startedAt = performance.now()
    await swarm.untilReady(manager, 3)
    const running = await until('every replica to run exactly once', async () => {
      const current = await swarm.running(manager)
      return current.length === 3 && swarm.containerPids().length === 3 && current
    })
    t.log(`converged ${formatElapsed(startedAt)} after the other nodes returned`)
    t.is(new Set(running.map((task) => task.Slot)).size, 3)
    const onIsolated = running.find((task) => task.NodeID === isolatedId)
    t.deepEqual(
      [onIsolated?.Status.ContainerStatus?.PID],
      third,
      'the container that started in isolation must keep running',
    )
    const history = (await swarm.tasks(manager)).filter((task) => task.Slot === onIsolated?.Slot)
    const states = history.map((task) => task.Status.State).toSorted()
    t.deepEqual(states, ['failed', 'running', 'shutdown'], 'each exit must be reported')
    const reported = await skeinOk(manager, 'service', 'ps', '--no-trunc', 'web')
    t.regex(reported, /Shutdown .*its node was restarted or switched off[^]*Failed/)
    await until('three replicas through every node', async () => {
      for (const daemon of swarm.daemons) {
        if ((await distinctResponses(daemon.host, 8049, 6)).size !== 3) return false
      }
      return true
    })
    t.true(readdirSync(join(isolated.dataDirectory, 'tasks')).length >= 1)
  },
)

test.serial(
  'every crash on an isolated node is reported later, and the swarm can still stop its tasks',
  async (t) => {
    await using swarm = new TestSwarm(2, 48)
    await swarm.start()
    await swarm.form(1)
    await createWeb(swarm, 4, 8048)
    const [manager, isolated] = [swarm.node(0), swarm.node(1)]
    const isolatedId = await nodeIdOf(isolated)
    await manager.kill('SIGKILL')
    let currentPids = sortedContainerPids(swarm, isolated)
    t.is(currentPids.length, 2)
    for (let round = 0; round < 2; round += 1) {
      for (const pid of currentPids) process.kill(pid, 'SIGKILL')
      currentPids = await untilNewContainers(swarm, isolated, { previous: currentPids, count: 2 })
    }
    await manager.start()
    await swarm.untilReady(manager, 2)
    await until('the manager to learn of the running containers', async () => {
      const onIsolated = (await swarm.running(manager)).filter((task) => task.NodeID === isolatedId)
      const reported = onIsolated.map((task) => task.Status.ContainerStatus?.PID ?? 0)
      return reported.toSorted((a, b) => a - b).join() === currentPids.join()
    })
    const failed = (await swarm.tasks(manager)).filter(
      (task) => task.NodeID === isolatedId && task.Status.State === 'failed',
    )
    t.is(failed.length, 4, 'two replicas, two crashes each')
    await skeinOk(manager, 'service', 'scale', '--detach', 'web=1')
    await until('only one container to remain', async () => {
      return Promise.resolve(swarm.containerPids().length === 1)
    })
    t.pass()
  },
)
