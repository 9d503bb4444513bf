/** `skein system dial-stdio`, which `-H ssh://…` runs on the remote host. */
import { createConnection } from 'node:net'
import { assert } from '../../../base/assert.ts'
import type { Command } from '../../parser/command.ts'

export const dialStdio: Command = {
  usage: '',
  short: "Proxy standard input and output to the daemon's API (used by -H ssh://HOST)",
  minimum: 0,
  maximum: 0,
  flags: [],
  run: ({ client }) =>
    new Promise((resolve, reject) => {
      const { endpoint } = client
      assert(typeof endpoint === 'string', 'the CLI connects through a socket')
      const daemon = createConnection({ path: endpoint, allowHalfOpen: true })
      daemon.once('error', (error) => reject(client.toConnectionError(error)))
      daemon.once('connect', () => {
        process.stdin.pipe(daemon)
        daemon.pipe(process.stdout)
      })
      daemon.once('end', () => {
        process.stdin.destroy()
        daemon.destroy()
        resolve(0)
      })
    }),
}
