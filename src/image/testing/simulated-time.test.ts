/** Tests that real work takes no simulated time, however slow the machine is. */
import { promisify } from 'node:util'
import { constants, zstdCompress, zstdDecompress } from 'node:zlib'
import test from 'ava'
import { delay } from '../../base/clock.ts'
import { seededRandom } from '../../base/random.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { runUntil } from './simulated-time.ts'

test.serial('the clock stands still during compression, even if it fails', async (t) => {
  const clock = new ManualClock()
  const startMs = clock.monotonicMs()
  const work = async () => {
    const params = { [constants.ZSTD_c_compressionLevel]: 19 }
    const packed = await promisify(zstdCompress)(seededRandom(1).bytes(500_000), { params })
    await promisify(zstdDecompress)(packed)
    await t.throwsAsync(promisify(zstdDecompress)(packed.subarray(1)))
    await t.throwsAsync(promisify(zstdDecompress)(packed, { maxOutputLength: 1 }))
    await delay(clock, 100)
    t.is(clock.monotonicMs() - startMs, 100)
  }
  await runUntil(clock, work())
})
