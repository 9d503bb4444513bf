/**
 * Finds the open ports of a task in a sandbox. Its sockets belong to its own kernel and are missing
 * from the host's tables, so the only way to find out is to connect.
 */
import { connect } from 'node:net'
import type { ListenCondition, ServedPort } from '../../runtime/health/readiness.ts'

/** The task is on this node, so only a sandbox that is still starting takes this long to answer. */
const CONNECT_TIMEOUT_MS = 1_000

/** Returns the ports that do not accept connections. UDP ports cannot be tested. */
export async function findRefusedPorts(
  address: string,
  { ports, enough }: ListenCondition,
): Promise<ServedPort[]> {
  const tested = ports.filter(({ protocol }) => protocol === 'tcp')
  const accepted = await Promise.all(tested.map(({ port }) => acceptsConnection(address, port)))
  const refused = tested.filter((_, index) => accepted[index] !== true)
  // An untested port must not be the one that makes the task ready.
  const isWaiting = enough === 'any' && tested.length > 0 && refused.length === tested.length
  return isWaiting ? [...ports] : refused
}

function acceptsConnection(host: string, port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect({ host, port, timeout: CONNECT_TIMEOUT_MS })
    const finish = (isAccepted: boolean): void => {
      socket.destroy()
      resolve(isAccepted)
    }
    socket.once('connect', () => finish(true))
    socket.once('timeout', () => finish(false))
    socket.on('error', () => finish(false))
  })
}
