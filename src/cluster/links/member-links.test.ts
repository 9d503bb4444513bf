import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { at } from '../../base/assert.ts'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import type { Member } from '../../mesh/interfaces.ts'
import { Store } from '../../store/store.ts'
import { nodeDraft, writeTo } from '../../store/testing/fixtures.ts'
import { testLoops } from '../../store/testing/loops.ts'
import { create } from '../../store/testing/replica.ts'
import { membersOf } from './members.ts'
import { MemberLinks } from './member-links.ts'

test('a node that finds its leader before catching up still drops links to removed nodes', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-links-'))
  t.teardown(() => rm(directory, { recursive: true, force: true }))
  const store = new Store()
  writeTo(store, ...['self', 'leader', 'revoked'].map((id) => create.node(nodeDraft(id))))
  const applied = Promise.withResolvers<void>()
  const raft = {
    leader: 'leader',
    appliedIndex: store.index,
    commitIndex: store.index + 2,
    onLeadership: () => () => {},
    waitApplied: () => applied.promise,
  }
  let linked: readonly string[] = []
  const mesh = {
    peer: () => undefined,
    onPeer: () => () => {},
    setMembers: (members: readonly Member[]) => (linked = members.map(({ nodeId }) => nodeId)),
  }
  const addresses = { listenAddress: '127.0.0.1:1', advertiseAddress: '127.0.0.1:1' }
  const ids = { nodeId: 'self', clusterId: 'c', rootPublicKey: 'AA==' }
  const record = { version: 1, ...ids, ...addresses, members: membersOf(store) }
  const loops = testLoops({ store, clock: systemClock })
  const links = new MemberLinks(
    { store, loops, raft, mesh, log: silentLogger },
    { record, directory },
  )
  // Raft advances its applied index only after the store has notified its listeners.
  writeTo(store, { type: 'remove', table: 'nodes', id: 'revoked' })
  raft.appliedIndex = raft.commitIndex
  applied.resolve()
  await applied.promise
  await links.stop()
  t.deepEqual(linked.toSorted(), ['leader', 'self'])
})

test('a new node keeps its links while it replays the log, and ignores status changes', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-links-'))
  t.teardown(() => rm(directory, { recursive: true, force: true }))
  const ids = ['leader', 'other', 'self']
  const [manager, store] = [new Store(), new Store()]
  for (const id of ids) writeTo(manager, create.node(nodeDraft(id)))
  const applied = Promise.withResolvers<void>()
  const raft = {
    leader: 'leader',
    appliedIndex: 0,
    commitIndex: 0,
    onLeadership: () => () => {},
    waitApplied: () => applied.promise,
  }
  const lists: string[] = []
  const mesh = {
    peer: () => undefined,
    onPeer: () => () => {},
    setMembers: (members: readonly Member[]) => lists.push(members.map((m) => m.nodeId).join()),
  }
  const record = {
    ...{ version: 1, nodeId: 'self', clusterId: 'c', rootPublicKey: 'AA==' },
    ...{ listenAddress: '127.0.0.1:1', advertiseAddress: '127.0.0.1:1' },
    members: membersOf(manager),
    admission: { index: manager.index, managers: ['leader'] },
  }
  const loops = testLoops({ store, clock: systemClock })
  const links = new MemberLinks(
    { store, loops, raft, mesh, log: silentLogger },
    { record, directory },
  )
  for (const id of ids) {
    writeTo(store, create.node(nodeDraft(id)))
    raft.appliedIndex = raft.commitIndex = store.index
  }
  applied.resolve()
  await applied.promise
  t.deepEqual(new Set(lists), new Set([ids.join()]))

  const updates = lists.length
  const other = at(store.list('nodes'), 1)
  const object = { ...other, status: { state: 'down', message: 'no heartbeat' } } as const
  writeTo(store, { type: 'update', table: 'nodes', object, version: other.meta.version })
  await links.stop()
  t.is(lists.length, updates)
})
