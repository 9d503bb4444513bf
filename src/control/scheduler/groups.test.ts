/** Tests the services that `skein deploy` keeps on one node with an anchor. */
import test from 'ava'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { volume, withMounts, withTemplate } from '../testing/specs.ts'
import { Fixture, PIN, database } from '../testing/volume-fixture.ts'
import { volumeLabelWarnings } from '../volumes/volume-labels.ts'
import { volumeNotices } from '../volumes/volume-notices.ts'

const ANCHOR = { ...volume('skein-group_project_s'), Target: '/anchor' }
const member = (name: string): ServiceSpec => withMounts(serviceSpec(name, 1), ANCHOR)
const guest = (spec: ServiceSpec): ServiceSpec =>
  withTemplate(spec, { RunOptions: { networkOwner: 'vpn' }, Networks: [{ Target: 'none' }] })

/** Returns the node of the owner's newest task when the guest is first assigned to another node. */
async function ownerAtGuestsMove(f: Fixture, lostId: string): Promise<string | undefined> {
  const [guestId = '', ownerId = ''] = f.ids
  let seen: string | undefined
  const nodeOf = (id: string) =>
    f.swarm.store.find('tasks', 'serviceId', id).find(({ nodeId }) => nodeId && nodeId !== lostId)
  const stop = f.swarm.store.onCommit(() => {
    if (nodeOf(guestId)) seen ??= nodeOf(ownerId)?.status.state ?? 'unassigned'
  })
  await f.lose(lostId)
  await f.wait(30_000)
  stop()
  return seen
}

test("a service leaves a lost node only after its network's owner has started", async (t) => {
  const f = await Fixture.start([guest(member('app')), member('vpn')])
  const [lostId = ''] = f.nodes
  t.is(await ownerAtGuestsMove(f, lostId), 'running')
  t.is(new Set(f.nodes).size, 1)
  t.not(f.nodes[0], lostId)
  t.is(f.notice, undefined)
})

test('a member without data waits for a pinned one, which alone gets advice', async (t) => {
  const f = await Fixture.start([
    member('proxy'),
    withMounts(database(PIN), volume('data'), ANCHOR),
  ])
  const { store } = f.swarm
  const moving = { ...member('other'), Labels: { 'skein.volumes': 'move' } }
  t.regex(volumeLabelWarnings(store, moving).join(), /^service other will neither move nor fail/)
  await f.lose(f.nodes[0] ?? '')
  await f.wait(30_000)
  const counts = f.ids
    .flatMap((id) => store.get('services', id) ?? [])
    .map((service) => volumeNotices(store, service, 'explain').length)
  t.deepEqual(counts, [0, 1])
})
