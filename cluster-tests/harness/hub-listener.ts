/** Listens on the HTTPS port in this process's network namespace and hands over the socket. */
import { createServer } from 'node:net'

const server = createServer().listen(443, () => {
  process.send?.('listening', server, () => process.exit(0))
})
