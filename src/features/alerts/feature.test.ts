import test from 'ava'
import { unchecked } from '../../base/testing/mesh-methods.ts'
import { nodeDraft } from '../../store/testing/fixtures.ts'
import { MINUTE_MS, SimulatedManagers, problem } from './testing/simulated-managers.ts'

const REQUEST = { webhookId: 'json', message: { notices: [], dropped: 0, reporter: '' } }

for (const [method, response, relays] of [
  ['alerts.post', undefined, 1],
  ['alerts.errors', { json: 'no uplink' }, 0],
] as const) {
  test(`${method} serves a manager, and refuses a worker and an unknown node`, async (t) => {
    const swarm = new SimulatedManagers()
    const object = nodeDraft('worker', { spec: { Role: 'worker', Availability: 'active' } })
    swarm.apply([{ type: 'create', table: 'nodes', object }])
    swarm.unreachable.add('json')
    await swarm.run([problem('n1')], 2 * MINUTE_MS)
    const request = (from: string) => swarm.meshOf(from).request('a', unchecked(method), REQUEST)
    await t.throwsAsync(request('worker'), { code: 'PERMISSION_DENIED' })
    await t.throwsAsync(request('unknown'), { code: 'PERMISSION_DENIED' })
    t.is(swarm.relays, 0)
    t.deepEqual(await request('b'), response)
    t.is(swarm.relays, relays)
  })
}
