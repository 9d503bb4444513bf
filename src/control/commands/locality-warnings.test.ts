import test from 'ava'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { volume, withMounts, withTemplate } from '../testing/specs.ts'
import { localityWarnings } from './locality-warnings.ts'

test('skein.locality warns if it has no effect or leaves a site without a replica', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const Labels = { 'skein.locality': 'site' }
  const isolated = serviceSpec('db', 1, { Labels })
  const spec = withTemplate(isolated, { Networks: [{ Target: 'back' }] })
  const global = { ...spec, Mode: { Global: {} } }
  const warning = (candidate: ServiceSpec): string =>
    localityWarnings(swarm.store, candidate).join('\n')
  t.regex(warning(isolated), /no overlay network and no port/)
  t.regex(warning(spec), /until nodes have the label skein\.site/)
  for (const [id, site] of Object.entries({ n0: 'north', n1: 'south' }))
    swarm.updateNode(id, (node) => ({ spec: { ...node.spec, Labels: { 'skein.site': site } } }))
  t.regex(warning(spec), /may not get one at each site/)
  t.is(warning({ ...spec, Labels: { 'skein.locality': 'prefer-site' } }), '')
  t.is(warning(global), '')
  t.is(warning({ ...spec, Labels: { ...Labels, 'skein.replicas-per-site': '1' } }), '')
  const Placement = { Constraints: ['node.labels.skein.site==north'] }
  t.regex(warning(withTemplate(global, { Placement })), /all callers at site south,/)
})

test("a service that would serve one site's data to another gets a warning", async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  const Labels = { 'skein.replicas-per-site': '1' }
  const isolated = withMounts(serviceSpec('db', 1, { Labels }), volume('stock'))
  const spec = withTemplate(isolated, { Networks: [{ Target: 'back' }] })
  const warns = (candidate: ServiceSpec): boolean =>
    localityWarnings(swarm.store, candidate).some((text) => text.includes("another site's"))
  t.true(warns(spec))
  t.true(warns({ ...isolated, EndpointSpec: { Ports: [{ TargetPort: 80 }] } }))
  t.true(warns({ ...spec, Labels: { ...Labels, 'skein.locality': 'prefer-site' } }))
  t.false(warns({ ...spec, Labels: { ...Labels, 'skein.locality': 'site' } }))
  t.false(warns({ ...spec, Labels: {} }))
  t.false(warns({ ...spec, Mode: { ReplicatedJob: {} } }))
  t.false(warns(withMounts(spec, { ...volume('stock'), ReadOnly: true })))
  t.false(warns(isolated))
})
