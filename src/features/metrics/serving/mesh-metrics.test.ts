import { randomBytes } from 'node:crypto'
import { zstdCompressSync } from 'node:zlib'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { LocalSwarm } from '../../../api/testing/fixture.ts'
import { at } from '../../../base/assert.ts'
import { systemClock } from '../../../base/clock.ts'
import type { Duplex } from '../../../mesh/interfaces.ts'
import { connectAll, loopbackMesh, waitUntilConnected } from '../../../mesh/testing/swarm.ts'
import { METRICS_STREAM } from '../methods.ts'
import { COMPRESSED_BYTES_MAX, TEXT_BYTES_MAX, fetchMetrics, sendMetrics } from './mesh-metrics.ts'

/** Links two real meshes. The first has the given role and scrapes the second, named `far`. */
async function startPair(t: ExecutionContext, role: 'manager' | 'worker' = 'manager') {
  const [near, far] = await Promise.all([loopbackMesh(), loopbackMesh()])
  t.teardown(async () => void (await Promise.all([near.close(), far.close()])))
  connectAll([near, far])
  await waitUntilConnected([near, far])
  const swarm = new LocalSwarm()
  await swarm.addNode({ id: near.self.nodeId, role, host: '127.0.0.1' })
  await swarm.addNode({ id: far.self.nodeId, role: 'worker', host: '127.0.0.1', hostname: 'far' })
  const { store } = swarm
  far.setManagerCheck((id) => store.get('nodes', id)?.spec.Role === 'manager')
  return {
    far,
    respond: (handler: (stream: Duplex) => Promise<void>) =>
      far.handleStream(METRICS_STREAM, (_header, stream) => handler(stream)),
    fetch: (timeoutMs = 60_000) =>
      fetchMetrics({ store, mesh: near, clock: systemClock }, far.self.nodeId, {
        signal: new AbortController().signal,
        timeoutMs,
      }),
  }
}

test('a manager receives metrics that exceed the link limit before compression', async (t) => {
  const { respond, fetch } = await startPair(t)
  const text = 'container_threads{name="grüße"} 1\n'.repeat(100_000)
  t.true(text.length > COMPRESSED_BYTES_MAX)
  respond((stream) => sendMetrics((encode) => Promise.resolve(encode(Buffer.from(text))), stream))
  t.true(Buffer.from(text).equals(await fetch()))
})

test("a worker may not read another node's metrics", async (t) => {
  const { respond, fetch } = await startPair(t, 'worker')
  respond((stream) => sendMetrics(() => t.fail('scraped'), stream))
  await t.throwsAsync(fetch(), { code: 'PERMISSION_DENIED' })
})

test('an oversized or corrupt response fails the scrape', async (t) => {
  const { respond, fetch } = await startPair(t)
  const cases = [
    [randomBytes(COMPRESSED_BYTES_MAX + 1), /larger than 2 MiB compressed/],
    [zstdCompressSync(Buffer.alloc(TEXT_BYTES_MAX + 1)), /larger than 16 MiB/],
    [Buffer.from('up 1\n'), /^metrics of node far: the response is corrupt/],
  ] as const
  let scrapes = 0
  respond((stream) => stream.write(at(cases, scrapes++)[0]))
  for (const [, message] of cases) await t.throwsAsync(fetch(), { message })
})

test('a scrape that times out resets its stream', async (t) => {
  const { respond, fetch } = await startPair(t)
  const closed = Promise.withResolvers<Error | undefined>()
  respond(async (stream) => closed.resolve(await stream.closed()))
  await t.throwsAsync(fetch(2000), { code: 'TIMED_OUT', message: /far.*raise scrape_timeout$/ })
  t.truthy(await closed.promise)
})

test('the error says if a node is too old or down', async (t) => {
  const { far, fetch } = await startPair(t)
  await t.throwsAsync(fetch(), {
    code: 'UNIMPLEMENTED',
    message: 'metrics of node far: the node runs Skein 0.1.0, which has no metrics; upgrade it',
  })
  await far.close()
  await t.throwsAsync(fetch(), { code: 'UNAVAILABLE', message: /far.*down or cut off/ })
})
