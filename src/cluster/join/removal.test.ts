/* Tests how a node learns that it was removed, and which replies it ignores. */
import { mock } from 'node:test'
import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { issueCertificate } from '../../identity/certificate.ts'
import { signingKey } from '../../identity/ed25519.ts'
import type { InquiryHandler, Inquiry } from '../../mesh/join/inquiry.ts'
import type { Member, PeerState } from '../../mesh/interfaces.ts'
import { SimulatedClock } from '../../raft/index.ts'
import { Store } from '../../store/store.ts'
import { clusterDraft, nodeDraft, transactionOf, writeTo } from '../../store/testing/fixtures.ts'
import { create } from '../../store/testing/replica.ts'
import { REQUEST_HISTORY_MAX } from '../../store/transactions/transaction.ts'
import { ManagerProofs } from '../roles/manager-proofs.ts'
import { RemovalWatch } from './removal.ts'

const ROOT = signingKey(new Uint8Array(32).fill(3))

/** A set of nodes that have no links but can query each other. */
class TestNetwork {
  readonly clock = new SimulatedClock()
  readonly handlers = new Map<string, InquiryHandler>()
  readonly removed: string[] = []
  readonly listeners = new Set<(peer: PeerState) => void>()
  reachable = false

  /** Returns the replica of a swarm with the manager `m` and the workers `w` and `x`. */
  replica(): Store {
    const store = new Store()
    const identity = { peerId: 'peer-m', role: 'manager', serial: 0 } as const
    const manager = nodeDraft('m', {
      spec: { Role: 'manager', Availability: 'active' },
      certificate: issueCertificate(ROOT, identity),
    })
    const object = clusterDraft({ rootPublicKey: ROOT.publicKey })
    const nodes = [manager, nodeDraft('w'), nodeDraft('x')].map((draft) => create.node(draft))
    writeTo(store, { type: 'create', table: 'cluster', object }, ...nodes)
    return store
  }

  watch(id: string, store: Store, canRead = true): RemovalWatch {
    const peer = (nodeId: string): PeerState | undefined =>
      nodeId === 'm' ? { nodeId, reachable: this.reachable, sinceMs: 0, link: 'up' } : undefined
    const mesh = {
      peer,
      onPeer: (listener: (peer: PeerState) => void) => {
        this.listeners.add(listener)
        return () => this.listeners.delete(listener)
      },
      serveInquiries: (handler: InquiryHandler) => void this.handlers.set(id, handler),
      inquire: async ({ nodeId }: Member, { body }: Inquiry) => {
        const handler = this.handlers.get(nodeId)
        if (handler === undefined) throw new SwarmError('UNAVAILABLE', 'no answer')
        return handler(body, id)
      },
      handle: () => {},
      request: () => Promise.reject(new SwarmError('UNAVAILABLE', 'no link')),
    }
    const read = async <T>(reader: (index: number) => T): Promise<T> => {
      if (!canRead) throw new SwarmError('TIMED_OUT', 'no leader')
      return Promise.resolve(reader(store.index))
    }
    const shared = { mesh, store, clock: this.clock, log: silentLogger }
    const rootPublicKey = Buffer.from(ROOT.publicKey).toString('base64')
    const members = [{ nodeId: 'm', peerId: 'peer-m', addresses: [] }]
    const admission = { index: this.replica().index, managers: ['m'] }
    const record = { version: 2, nodeId: id, rootPublicKey, members, admission }
    const proofs = new ManagerProofs(shared, record)
    proofs.setServers([{ id: 'm', address: '', suffrage: 'voter' }])
    const components = { ...shared, proofs, raft: { read }, random: seededRandom(1) }
    const watch = new RemovalWatch(components, record, (manager) => this.removed.push(manager))
    watch.start()
    return watch
  }
}

/** Removes `w` from a replica. */
function removeWorker(store: Store): void {
  const version = store.get('nodes', 'w')?.meta.version ?? 0
  writeTo(store, { type: 'remove', table: 'nodes', id: 'w', version })
}

test('a node that cannot reach any manager checks whether it was removed', async (t) => {
  const network = new TestNetwork()
  const swarm = network.replica()
  const watches = [network.watch('m', swarm), network.watch('w', network.replica())]
  await network.clock.advance(200_000)
  t.deepEqual(network.removed, [], 'a member is not removed')
  removeWorker(swarm)
  await network.clock.advance(70_000)
  t.is(network.removed[0], 'host-m')
  for (const watch of watches) await watch.stop()
  t.is(network.clock.pendingTimers, 0)
})

test('a node that is removed before its replica has caught up learns of it', async (t) => {
  const network = new TestNetwork()
  const swarm = network.replica()
  network.watch('m', swarm)
  network.watch('w', new Store())
  await network.clock.advance(200_000)
  t.deepEqual(network.removed, [], 'a member is not removed')
  removeWorker(swarm)
  await network.clock.advance(70_000)
  t.is(network.removed[0], 'm')
})

test('removal claims from a worker or from a manager without a leader are ignored', async (t) => {
  const network = new TestNetwork()
  const swarm = network.replica()
  removeWorker(swarm)
  network.watch('m', swarm, false)
  network.watch('x', swarm)
  // A worker that replies as if it were a manager.
  network.handlers.set('x', () =>
    Promise.resolve({ isMember: false, certificate, continues: true }),
  )
  const certificate = swarm.get('nodes', 'm')?.certificate
  network.watch('w', network.replica())
  await network.clock.advance(200_000)
  t.deepEqual(network.removed, [])
})

test('a node missing from a restored swarm keeps its data and warns until it reconnects', async (t) => {
  const network = new TestNetwork()
  const swarm = network.replica()
  const workerReplica = network.replica()
  removeWorker(swarm)
  // An entry that was committed after the backup. The restored swarm has reused its index.
  workerReplica.applyTransaction(
    transactionOf('lost', [create.service('a', 'a')]),
    workerReplica.index + 1,
  )
  network.watch('m', swarm)
  const watch = network.watch('w', workerReplica)
  await network.clock.advance(70_000)
  t.regex(watch.notice ?? '', /^manager host-m does not recognize this node/)
  t.deepEqual(network.removed, [])
  network.reachable = true
  for (const listener of network.listeners)
    listener({ nodeId: 'm', reachable: true, sinceMs: 0, link: 'up' })
  t.is(watch.notice, undefined)
})

test('a burst of peer changes reads the nodes table at most once', (t) => {
  const network = new TestNetwork()
  const store = network.replica()
  network.watch('w', store)
  const list = mock.method(store, 'list')
  for (let change = 0; change < 100; change += 1) {
    for (const listener of network.listeners)
      listener({ nodeId: 'x', reachable: true, sinceMs: 0, link: 'none' })
  }
  t.true(list.mock.callCount() <= 1)
})

test('a history mark that is too old to be remembered is assumed to match', (t) => {
  const store = new Store()
  for (let index = 1; index <= REQUEST_HISTORY_MAX + 2; index += 1) {
    store.applyTransaction(transactionOf(`r${index}`, []), index)
  }
  t.true(store.continues({ requestId: 'r1', index: 1 }))
  t.true(store.continues({ requestId: 'r9', index: 9 }))
  t.false(store.continues({ requestId: 'other', index: 9 }))
  t.deepEqual(store.historyMark, { requestId: 'r10002', index: 10_002 })
})
