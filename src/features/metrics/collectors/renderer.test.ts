import test from 'ava'
import * as fc from 'fast-check'
import { TEST_SEED } from '../../../base/testing/seed.ts'
import { sample, type MetricFamily } from '../../../monitoring/collector.ts'
import { Renderer } from './renderer.ts'

async function render(renderer: Renderer, family: MetricFamily): Promise<string> {
  await renderer.add(family)
  return renderer.finish().toString()
}

const labelValue = fc.oneof(fc.string({ unit: 'binary' }), fc.constant('a "b" \\ \n} 1'))
const labelSets = fc.array(fc.dictionary(fc.constantFrom('id', 'name'), labelValue), {
  minLength: 40,
  maxLength: 40,
})
const finite = fc.oneof(fc.nat(), fc.double({ noNaN: true, noDefaultInfinity: true }))
const scrape = fc.record({
  name: fc.constantFrom('short', 'a_longer_name_total'),
  first: fc.oneof(finite, fc.constantFrom(Number.NaN, Infinity, -Infinity)),
  others: fc.array(finite, { minLength: 30, maxLength: 39 }),
})

test('lines built from cached labels are the same as those that the library renders', async (t) => {
  const property = fc.property(labelSets, fc.array(scrape), async (labels, scrapes) => {
    const reused = new Renderer()
    for (const { name, first, others } of scrapes) {
      const values = [first, ...others].map((value, index) => sample(labels[index] ?? {}, value))
      const family = { name, type: 'gauge', help: 'A\ntest.', values } as const
      t.is(await render(reused, family), await render(new Renderer(), family))
    }
  })
  await fc.assert(property, { seed: TEST_SEED, numRuns: 30 })
})
