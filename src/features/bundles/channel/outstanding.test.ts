import test from 'ava'
import { FakeSwarm } from '../../../control/testing/fake-swarm.ts'
import { withImage } from '../../../control/testing/specs.ts'
import { STACK_LABEL } from '../../../store/specs/spec.ts'
import { serviceSpec } from '../../../store/testing/fixtures.ts'
import { withOutstanding } from './outstanding.ts'

test('a result names the sites and the other nodes that have missed the version', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(4)
  for (const [id, site] of Object.entries({ n0: 'north', n1: 'south', n2: 'west' }))
    swarm.updateNode(id, ({ spec }) => ({ spec: { ...spec, Labels: { 'skein.site': site } } }))
  const Labels = { [STACK_LABEL]: 'shop' }
  const ids = [
    serviceSpec('till', 1, { Labels: { ...Labels, 'skein.replicas-per-site': '1' } }),
    serviceSpec('agent', 1, { Labels, Mode: { Global: {} } }),
  ].map((spec) => swarm.createService(spec))
  const result = (name: string) => withOutstanding({ store: swarm.store, name }, 'applied')
  await swarm.settle()
  t.is(result('shop'), 'applied')
  for (const id of ['n1', 'n2', 'n3']) swarm.unreachable.add(id)
  await swarm.settle(20_000, 500)
  for (const id of ids) swarm.updateService(id, (spec) => withImage(spec, 'shop:2'))
  await swarm.settle(10_000, 500)
  t.is(
    result('shop'),
    'applied; waiting for sites south and west, whose nodes are down or drained; ' +
      'not yet updated on host-n3',
  )
  t.is(result('other'), 'applied')
})
