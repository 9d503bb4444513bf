/** Tests for how long an upload that keeps breaking off is retried. */
import test from 'ava'
import { silentLogger } from '../../base/log.ts'
import { SimulatedClock } from '../../raft/runtime/in-memory/simulated-clock.ts'
import { sha256 } from '../oci/digest.ts'
import { skipRetryWaits } from '../testing/registry-fixture.ts'
import { Failover } from './failover.ts'
import type { Repository } from './registry-client.ts'
import { TRANSFER_RETRY_MS, TransientError } from './retry.ts'
import { uploadBlob } from './upload.ts'

const blob = Buffer.alloc(10)

/** Uploads over a slow link that breaks after the given number of bytes in each attempt. */
function uploadWithBreaks(breaks: number[]): Promise<void> {
  const clock = new SimulatedClock()
  const send: Repository['send'] = async (_, { method, body }) => {
    let remaining = body === undefined ? undefined : breaks.shift()
    for await (const chunk of body?.read() ?? []) {
      await clock.advance(TRANSFER_RETRY_MS)
      if (remaining !== undefined && (remaining -= chunk.length) === 0)
        throw new TransientError('the link broke')
    }
    const init = { status: method === 'HEAD' ? 404 : 202, headers: { location: '/upload' } }
    return { response: new Response(null, init), url: new URL('https://registry.test') }
  }
  const failover: Repository['failover'] = (options) =>
    new Failover({ clock, log: silentLogger }, [repository], options)
  const repository = { send, failover } as Repository
  const content = {
    async *read() {
      for (const byte of blob) yield await Promise.resolve(Buffer.of(byte))
    },
  }
  return uploadBlob(
    { clock, content, repository, onStep: skipRetryWaits(clock) },
    { digest: sha256(blob), size: blob.length, mountFrom: undefined },
    new AbortController().signal,
  )
}

test('a long upload is retried as long as each attempt gets further', async (t) => {
  await t.notThrowsAsync(uploadWithBreaks([2, 5, 8]))
})

test('an upload that keeps breaking off at the same point fails', async (t) => {
  await t.throwsAsync(uploadWithBreaks([5, 5, 5]), { message: 'the link broke' })
})
