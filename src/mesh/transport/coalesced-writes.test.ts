import { noise } from '@libp2p/noise'
import test from 'ava'
import { coalesceWrites } from './coalesced-writes.ts'
import { securedPair } from '../testing/secured-pair.ts'

test.serial('encrypted messages are split without throwing', async (t) => {
  const [from, to] = await securedPair(
    coalesceWrites(noise(), 1_000_000),
    coalesceWrites(noise(), 1_000_000),
  )
  const sizes = [1, 300, 70_000, 2, 65_519, 40]
  const totalBytes = sizes.reduce((sum, size) => sum + size, 0)
  let thrown = 0
  const original = globalThis.RangeError
  globalThis.RangeError = new Proxy(original, {
    apply: (target, self, args: unknown[]) => {
      thrown += 1
      return Reflect.apply(target, self, args) as unknown
    },
  })
  try {
    const received: Uint8Array[] = []
    const { promise, resolve } = Promise.withResolvers<void>()
    to.addEventListener('message', ({ data }) => {
      received.push(data.subarray())
      if (received.reduce((sum, { length }) => sum + length, 0) >= totalBytes) resolve()
    })
    for (const [n, size] of sizes.entries()) from.send(new Uint8Array(size).fill(n + 1))
    await promise
    const bytes = Buffer.concat(received)
    t.is(bytes.length, totalBytes)
    let offset = 0
    for (const [n, size] of sizes.entries()) {
      t.true(bytes.subarray(offset, offset + size).every((byte) => byte === n + 1))
      offset += size
    }
    t.is(thrown, 0)
  } finally {
    globalThis.RangeError = original
  }
})
