/** Opens a TCP connection to a task on this node. */
import type { Socket } from 'node:net'
import { SwarmError, errorText, hasErrno } from '../../base/errors.ts'
import { loadNative, processNetnsPath } from '../../host/addon.ts'
import { dialTcp } from '../../host/tcp-dial.ts'
import type { Executor } from '../../runtime/executor.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { slotName } from '../../store/task-names.ts'

/** The task is on this node, so only a server with a full backlog takes this long. */
const CONNECT_TIMEOUT_MS = 10_000

const LOOPBACK = ['127.0.0.1', '::1']

/** The addresses at which a task's server may be listening. */
interface Approach {
  readonly hosts: readonly string[]
  readonly port: number
  /** The network namespace to connect from, if it is not the daemon's. */
  readonly netns?: string
  /** Why a server that is running may be out of reach. */
  readonly limit?: string
}

/** @throws FAILED_PRECONDITION */
export async function connectToTask(
  task: Task,
  { port, executor }: { readonly port: number; readonly executor: Executor },
  signal: AbortSignal,
): Promise<Socket> {
  const approach = approachTo(task, executor, port)
  const errors: unknown[] = []
  for (const host of approach.hosts) {
    try {
      return await dialTcp({ ...approach, host, timeoutMs: CONNECT_TIMEOUT_MS }, signal)
    } catch (error) {
      signal.throwIfAborted()
      errors.push(error)
    }
  }
  // Only the first address is certain to exist, so its error is the one that counts.
  const [error] = errors
  const subject = `port ${port} of ${slotName(task)}`
  const isUdp = task.ports.some((entry) => entry.targetPort === port && entry.protocol === 'udp')
  const notes = [approach.limit ?? [], isUdp ? 'UDP cannot be forwarded' : []].flat()
  const problem =
    error === undefined || hasErrno(error, 'ECONNREFUSED')
      ? `nothing accepts TCP connections on ${subject}`
      : `cannot connect to ${subject}: ${errorText(error)}`
  throw new SwarmError('FAILED_PRECONDITION', [problem, ...notes].join('; '))
}

function approachTo(task: Task, { isolation }: Executor, port: number): Approach {
  const { container, ports = [] } = task.status
  const assigned = ports.find(({ targetPort }) => targetPort === port)?.hostPort
  if (assigned !== undefined) return { hosts: LOOPBACK, port: assigned }
  if (isolation !== 'container' && isolation !== 'sandbox') {
    return { hosts: LOOPBACK, port, limit: "the task is a plain process on its node's network" }
  }
  const addresses = [task, ...(task.networks ?? [])].flatMap(
    ({ address }) => address?.split('/', 1) ?? [],
  )
  if (isolation === 'container' && loadNative().type === 'loaded' && container !== undefined) {
    return { hosts: [...LOOPBACK, ...addresses], port, netns: processNetnsPath(container.pid) }
  }
  const cause = isolation === 'sandbox' ? 'it runs in a sandbox' : 'its node lacks the native addon'
  const limit = `${cause}, so its server must listen on the task's address, not only on 127.0.0.1`
  return { hosts: addresses, port, limit }
}
