import test from 'ava'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { withStartupGrace } from './startup-links.ts'

test('a peer counts as lost only once the mesh has had time to connect', async (t) => {
  const clock = new ManualClock()
  const links = withStartupGrace(clock, { linkTo: () => 'none', onChange: () => () => {} })
  const seen = [links.linkTo('n1')]
  links.onChange(() => seen.push(links.linkTo('n1')))
  await clock.advance(60_000)
  t.deepEqual(seen, ['direct', 'none'])
})
