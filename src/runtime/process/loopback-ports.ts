/** Finds free loopback ports for processes that share the host's network. */
import { createServer } from 'node:net'
import { SwarmError } from '../../base/errors.ts'

/**
 * Returns a TCP port that is currently free on loopback. If another process takes it first, the
 * task fails to listen and is restarted with a different port.
 */
export function findFreeLoopbackPort(): Promise<number> {
  return new Promise((resolve, reject) => {
    const server = createServer()
    server.once('error', (cause) => {
      reject(new SwarmError('RESOURCE_EXHAUSTED', 'loopback: no free port', { cause }))
    })
    server.listen({ port: 0, host: '127.0.0.1', exclusive: true }, () => {
      const address = server.address()
      const port = typeof address === 'object' && address !== null ? address.port : 0
      server.close(() => resolve(port))
    })
  })
}
