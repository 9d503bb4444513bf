import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import test from 'ava'
import { Api } from './api.ts'

test('a stream is read with an ordinary request if its WebSocket is refused', async (t) => {
  const server = createServer(({ url, headers }, response) => {
    if (headers.authorization === 'Bearer valid') response.end(`{"url":"${url}"}\n`)
    else response.writeHead(401).end('revoked')
  })
  server.on('upgrade', (_request, socket) => socket.destroy())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close().closeAllConnections())
  // A browser resolves paths against the page's origin.
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const { fetch } = globalThis
  Object.assign(globalThis, {
    location: { origin },
    fetch: (path: string, options: RequestInit) => fetch(`${origin}${path}`, options),
  })
  const read = async (token: string): Promise<readonly unknown[]> => {
    const seen: unknown[] = []
    const api = new Api(token, () => seen.push('signed out'))
    const error = await new Promise<Error | undefined>((resolve) => {
      api.streamJson('/skein/changes', { onData: (value) => seen.push(value), onEnd: resolve })
    })
    return [...seen, error?.message]
  }
  t.deepEqual(await read('valid'), [{ url: '/api/skein/changes' }, undefined])
  t.deepEqual(await read('old'), ['signed out', 'revoked'])
})
