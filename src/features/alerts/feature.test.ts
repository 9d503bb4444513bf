import test from 'ava'
import type { Mesh } from '../../mesh/ports.ts'
import { nodeDraft } from '../../store/testing/fixtures.ts'
import { Replica } from '../../store/testing/replica.ts'
import { serveManagers } from './feature.ts'

for (const method of ['alerts.post', 'alerts.errors']) {
  test(`${method} serves a manager, and refuses a worker and an unknown node`, async (t) => {
    const replica = new Replica()
    for (const Role of ['manager', 'worker'] as const) {
      const object = nodeDraft(Role, { spec: { Role, Availability: 'active' } })
      replica.apply([{ type: 'create', table: 'nodes', object }])
    }
    const handlers = new Map<string, Parameters<Mesh['handle']>[1]>()
    const handle: Mesh['handle'] = (name, handler) => void handlers.set(name, handler)
    let served = 0
    serveManagers({ store: replica.store, mesh: { handle } }, () => {
      served += 1
      return Promise.resolve({ relay: () => Promise.resolve(undefined), leaderErrors: () => ({}) })
    })
    const request = async (from: string) => await handlers.get(method)?.({}, from)
    await t.throwsAsync(request('worker'), { code: 'PERMISSION_DENIED' })
    await t.throwsAsync(request('unknown'), { code: 'PERMISSION_DENIED' })
    t.is(served, 0)
    await request('manager')
    t.is(served, 1)
  })
}
