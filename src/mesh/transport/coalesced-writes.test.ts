import { noise } from '@libp2p/noise'
import test from 'ava'
import { coalesceWrites } from './coalesced-writes.ts'
import { secured } from '../testing/secured.ts'

test.serial('encrypted messages are told apart without throwing', async (t) => {
  const [from, to] = await secured(
    coalesceWrites(noise(), 1_000_000),
    coalesceWrites(noise(), 1_000_000),
  )
  const sizes = [1, 300, 70_000, 2, 65_519, 40]
  const wanted = sizes.reduce((sum, size) => sum + size, 0)
  let thrown = 0
  const original = globalThis.RangeError
  globalThis.RangeError = new Proxy(original, {
    apply: (target, self, words: unknown[]) => {
      thrown += 1
      return Reflect.apply(target, self, words) as unknown
    },
  })
  try {
    const received: Uint8Array[] = []
    const { promise, resolve } = Promise.withResolvers<void>()
    to.addEventListener('message', ({ data }) => {
      received.push(data.subarray())
      if (received.reduce((sum, { length }) => sum + length, 0) >= wanted) resolve()
    })
    for (const [n, size] of sizes.entries()) from.send(new Uint8Array(size).fill(n + 1))
    await promise
    const bytes = Buffer.concat(received)
    t.is(bytes.length, wanted)
    let at = 0
    for (const [n, size] of sizes.entries()) {
      t.true(bytes.subarray(at, at + size).every((byte) => byte === n + 1))
      at += size
    }
    t.is(thrown, 0)
  } finally {
    globalThis.RangeError = original
  }
})
