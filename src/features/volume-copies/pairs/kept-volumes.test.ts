import test from 'ava'
import { SwarmError } from '../../../base/errors.ts'
import { ManualClock } from '../../../control/testing/manual-clock.ts'
import type { DiskSpace } from '../../../host/reclaimer.ts'
import { temporaryDirectory } from '../../../image/testing/image-fixtures.ts'
import { TAKEOVER_LABEL } from './kept-labels.ts'
import { removeOldest } from './kept-volumes.ts'
import type { PairComponents, PairData } from './pair-data.ts'

const HUGE_BYTES = 2 ** 60

for (const [title, firstBytes] of [
  ['fits', -Infinity],
  ['does not fit', HUGE_BYTES / 2],
] as const) {
  test(`the wait for a leader ends if each attempt's first estimate ${title}`, async (t) => {
    await using directory = await temporaryDirectory()
    const clock = new ManualClock()
    const waits: (boolean | undefined)[] = []
    const reclaim: DiskSpace['reclaim'] = (bytes, options) => {
      const mustExhaust = options?.mustExhaust
      if (bytes === HUGE_BYTES) waits.push(mustExhaust)
      if (mustExhaust !== true) return Promise.resolve(0)
      return Promise.reject(new SwarmError('UNAVAILABLE', 'there is no leader'))
    }
    const copies = { root: directory.path, isUnused: () => true }
    const volumes = { copies, users: () => Promise.resolve(() => []) }
    const components = { clock, volumes, diskSpace: { reclaim } } as unknown as PairComponents
    const kept = [{ name: 'kept', mountpoint: directory.path, labels: { [TAKEOVER_LABEL]: '1' } }]
    const data = {
      kept,
      names: [],
      keptAs: [],
      policy: { removesKept: true },
    } as unknown as PairData
    const { signal } = new AbortController()
    const goal = { purpose: 'copy', followsTakeover: true, backup: undefined, signal } as const
    for (let attempt = 0; attempt < 4; attempt++) {
      for (const bytes of [firstBytes, HUGE_BYTES])
        await removeOldest(components, data, { ...goal, targets: [bytes] })
      await clock.advance(10 * 60_000)
    }
    t.deepEqual(waits, [true, true, false, true])
  })
}
