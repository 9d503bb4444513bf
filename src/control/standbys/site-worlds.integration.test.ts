/* Checks the invariants of pairs in random worlds (`testing/site-world.ts`). */
import test from 'ava'
import * as fc from 'fast-check'
import {
  CHANGES,
  FAULTS,
  anySiteWorld,
  convergeSite,
  type SiteWorld,
} from '../testing/site-world.ts'

const ALL = Object.keys({ ...FAULTS, ...CHANGES })

/** A slot that loses both its label and its tasks gets no notice about data that its pair kept. */
const EVENT_TYPES = {
  outages: Object.keys(FAULTS),
  'changes to its label': ALL.filter((type) => type !== 'scale'),
  'changes to its replicas': ALL.filter((type) => type !== 'unlabel'),
}

for (const [title, types] of Object.entries(EVENT_TYPES)) {
  test(`a pair keeps its task and its data through ${title}`, async (t) => {
    const property = fc.asyncProperty(anySiteWorld(types), convergeSite)
    await t.notThrowsAsync(fc.assert(property, { numRuns: 8, unbiased: true }))
  })
}

/** Worlds that have revealed a bug. */
const REGRESSIONS: Record<string, Pick<SiteWorld, 'events' | 'healing'>> = {
  'the label is removed during an outage': {
    events: [
      ['offline', 1, 3_000],
      ['swap power', 0, 40_000],
      ['unlabel', 0, 12_000],
    ],
    healing: [1, 3_000],
  },
  'the slot is removed during an outage': {
    events: [
      ['cut uplink', 0, 20_000],
      ['scale', 0, 40_000],
      ['cable', 0, 15_000],
    ],
    healing: [2, 40_000],
  },
  'the old primary returns first, and is evicted': {
    events: [
      ['cut uplink', 0, 12_000],
      ['split', 1, 3_000],
      ['exclude', 0, 7_000],
    ],
    healing: [0, 40_000],
  },
  'a standby takes over on a node that has just been excluded': {
    events: [
      ['swap power', 0, 20_000],
      ['swap power', 0, 1_000],
      ['exclude', 0, 40_000],
    ],
    healing: [1, 3_000],
  },
}

for (const [title, fields] of Object.entries(REGRESSIONS)) {
  const world = { size: 3, hasData: true, isTight: true, lagMs: 0, seed: 956, ...fields }
  test(`the invariants hold when ${title}`, (t) => t.notThrowsAsync(convergeSite(world)))
}
