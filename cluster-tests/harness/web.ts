/** The service that most tests use: the demo image behind a published port. */
import { api, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { distinctResponses } from './http.ts'
import { IMAGE, type TaskJson, type TestSwarm } from './swarm.ts'

/**
 * Creates `web` through the first node with any extra flags, and waits until every replica has
 * responded.
 */
export async function createWeb(
  swarm: TestSwarm,
  replicas: number,
  port: number,
  ...flags: readonly string[]
): Promise<TaskJson[]> {
  await swarm.loadImage()
  await skeinOk(
    swarm.node(0),
    ...['service', 'create', '--detach', '--name', 'web', '--replicas', String(replicas)],
    ...['--publish', `${port}:80`, '--restart-delay', '0s', ...flags, IMAGE],
  )
  const tasks = await swarm.untilRunning(swarm.node(0), replicas)
  await until('every replica to respond', async () => {
    const responses = await distinctResponses(swarm.node(0).host, port, 2 * replicas)
    if (responses.size !== replicas) throw new Error(`only ${[...responses].join(', ')}`)
    return true
  })
  return tasks
}

/** Returns the daemon's node ID. This also works on workers. */
export async function nodeIdOf(daemon: Daemon): Promise<string> {
  const info = (await api(daemon.socket, 'GET', '/info')) as { Swarm: { NodeID: string } }
  return info.Swarm.NodeID
}

/** Returns the main process IDs of the tasks' containers in ascending order. */
export function pids(tasks: readonly TaskJson[]): number[] {
  return tasks.map((task) => task.Status.ContainerStatus?.PID ?? 0).toSorted((a, b) => a - b)
}
