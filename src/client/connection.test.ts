import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { ApiClient } from './connection.ts'

test('a broken stream names the host that it used, even after a failover', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-connection-'))
  const path = join(directory, 'a.sock')
  const server = createServer((_request, response) => response.write('line')).listen(path)
  t.teardown(() => rm(directory, { recursive: true }))
  t.teardown(() => server.close())
  await once(server, 'listening')
  const failover = {
    host: 'ssh://a',
    socketPath: () => Promise.resolve(path),
    reportFailure: () => t.fail(),
  }
  const chunks = new ApiClient('ssh://a', 'logs', failover).download('/logs')
  await chunks.next()
  failover.host = 'ssh://b'
  server.closeAllConnections()
  await t.throwsAsync(chunks.next(), { message: /^lost the connection to ssh:\/\/a / })
})
