/* Tests that only managers can lead, on a simulated network. */
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { silentLogger } from '../../base/log.ts'
import { issueCertificate } from '../../identity/certificate.ts'
import { signingKey, type SigningKey } from '../../identity/ed25519.ts'
import { SimulatedClock, type Message } from '../../raft/index.ts'
import { memberNumber } from '../../raft/runtime/membership/member-numbers.ts'
import { sampleTransfer } from '../../raft/testing/sample-transfer.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { Store } from '../../store/store.ts'
import { clusterDraft, nodeDraft, writeTo } from '../../store/testing/fixtures.ts'
import { create } from '../../store/testing/replica.ts'
import { WORKER_READ_INTERVAL_MS } from './authority-gate.ts'
import { ManagerProofs } from './manager-proofs.ts'
import { MixedSwarm, makeLeader } from '../testing/mixed-swarm.ts'
import { fakeRequest } from '../../base/testing/mesh-methods.ts'

/** A term far above all others. */
const TERM = 1_000

/** Returns one of every Raft message, as a member that tries to take over would send them. */
function takeoverMessages(
  from: string,
  to: string,
  last: { index: number; term: number },
): Message[] {
  const header = { from: memberNumber(from), to: memberNumber(to), term: TERM }
  const position = { index: last.index, logTerm: last.term }
  const entry = {
    index: last.index + 1,
    term: TERM,
    type: 'normal',
    data: new Uint8Array(),
  } as const
  const conf = { voters: [header.from], votersOutgoing: [], learners: [], learnersNext: [] }
  const metadata = { index: last.index + 9, term: TERM, conf: { ...conf, autoLeave: false } }
  return [
    { type: 'vote', ...header, ...position, transfer: true },
    { type: 'preVote', ...header, ...position, transfer: true },
    { type: 'voteResp', ...header, reject: true, committed: last },
    { type: 'preVoteResp', ...header, reject: true, committed: last },
    { type: 'app', ...header, ...position, entries: [entry], commit: last.index + 1 },
    { type: 'appResp', ...header, ...position, reject: false, rejectHint: 0, commit: 0 },
    { type: 'heartbeat', ...header, commit: 0, context: 0 },
    { type: 'heartbeatResp', ...header, context: 0 },
    { type: 'snap', ...header, snapshot: { metadata } },
    { type: 'timeoutNow', ...header },
    { type: 'transferLeader', ...header },
    { type: 'prop', ...header, entries: [entry] },
    { type: 'readIndex', ...header, context: 1 },
    { type: 'readIndexResp', ...header, index: 1, context: 1 },
  ]
}

async function startUpgraded(voters: number, learners: number): Promise<MixedSwarm> {
  const formats = Array.from({ length: voters + learners }, () => LATEST_FORMAT)
  const swarm = await MixedSwarm.start(voters, learners, formats)
  const isUpgraded = (): boolean =>
    swarm.nodes.every(({ machine }) => machine.store.cluster()?.format === LATEST_FORMAT)
  await swarm.until(isUpgraded, 'the newest format')
  return swarm
}

/** Whether the leader and the term survive every message that `from` can send. */
async function survivesTakeover(swarm: MixedSwarm, from: string): Promise<boolean> {
  const { network, nodes, leader } = swarm
  const raft = defined(leader?.raft, 'leader')
  const before = { id: raft.id, term: raft.term }
  for (const { id, raft: other } of nodes) {
    if (id === from || other === undefined) continue
    const last = { index: other.lastIndex, term: before.term }
    for (const message of takeoverMessages(from, id, last)) {
      network.deliver(from, id, [message])
      await swarm.clock.advance(20)
    }
  }
  await swarm.clock.advance(5_000)
  const terms = nodes.map((node) => node.raft?.term)
  return swarm.leader?.id === before.id && terms.every((term) => term === before.term)
}

test("a worker's votes and appends are rejected, and its high terms have no effect", async (t) => {
  const swarm = await startUpgraded(3, 2)
  t.true(await survivesTakeover(swarm, 'n5'))
  const target = defined(swarm.network.reach('n5', 'n1'), 'n1')
  const offered = target.onSnapshot('n5', sampleTransfer([]))
  await t.throwsAsync(swarm.settled(offered), { code: 'PERMISSION_DENIED' })
  await swarm.stopAll()
})

test("a worker's reads are answered but rate-limited", async (t) => {
  const swarm = await startUpgraded(3, 1)
  const { id, raft } = defined(swarm.leader, 'leader')
  const worker = defined(swarm.node('n4').raft, 'n4')
  t.is(await swarm.settled(worker.readIndex()), raft?.commitIndex ?? 0)
  await swarm.clock.advance(WORKER_READ_INTERVAL_MS)
  let responses = 0
  swarm.network.drop((_from, to, { type }) => {
    if (to === 'n4' && type === 'readIndexResp') responses += 1
    return false
  })
  const header = {
    type: 'readIndex',
    from: memberNumber('n4'),
    to: memberNumber(id),
    term: 0,
  } as const
  for (let context = 1; context <= 100; context += 1) {
    swarm.network.deliver('n4', id, [{ ...header, context }])
  }
  await swarm.clock.advance(1_000)
  t.is(responses, 1)
  await swarm.stopAll()
})

test('nodes that were down during a promotion follow the new manager', async (t) => {
  const swarm = await startUpgraded(3, 2)
  for (const id of ['n3', 'n5']) await swarm.stopNode(id)
  await swarm.promote('n4')
  await makeLeader(swarm, 'n4')
  for (const id of ['n3', 'n5']) await swarm.startNode(id, LATEST_FORMAT)
  const follow = (id: string): boolean => swarm.node(id).raft?.leader === 'n4'
  await swarm.until(() => follow('n3') && follow('n5'), 'both nodes to follow the new leader')
  // Write enough entries to require a snapshot.
  await swarm.stopNode('n5')
  for (let name = 0; name < 40; name += 1) await swarm.write(create.service(`s${name}`, `s${name}`))
  await swarm.startNode('n5', LATEST_FORMAT)
  await swarm.until(() => swarm.node('n5').machine.store.list('services').length === 40, 'all')
  t.is(swarm.leader?.id, 'n4')
  await swarm.stopAll()
})

test('a demoted manager is rejected even if it presents its old certificate', async (t) => {
  const swarm = await startUpgraded(3, 1)
  const node = swarm.node('n3')
  const oldCertificate = node.machine.store.get('nodes', 'n3')?.certificate
  await makeLeader(swarm, 'n1')
  await swarm.demote('n3')
  await swarm.clock.advance(1_000)
  node.handlers.set('cluster.certificate', () =>
    Promise.resolve({ certificate: oldCertificate, roots: [] }),
  )
  t.true(await survivesTakeover(swarm, 'n3'))
  await swarm.stopAll()
})

test('a certificate becomes invalid when the root key that signed it is replaced', async (t) => {
  const [root, next] = [1, 2].map((seed) => signingKey(new Uint8Array(32).fill(seed)))
  const store = new Store()
  const replaced = (key?: SigningKey) =>
    clusterDraft({ rootPublicKey: defined(key, 'key').publicKey })
  const node = create.node(nodeDraft('a'))
  writeTo(store, { type: 'create', table: 'cluster', object: replaced(root) }, node)
  const identity = { peerId: 'peer-a', role: 'manager', serial: 1_000 } as const
  const presented = { certificate: issueCertificate(defined(root, 'root'), identity) }
  const mesh = { handle: () => {}, request: fakeRequest(() => presented) }
  const proofs = new ManagerProofs(
    { store, mesh, clock: new SimulatedClock(), log: silentLogger },
    { version: 2, nodeId: 'self', rootPublicKey: '', members: [] },
  )
  t.true(await proofs.prove('a'))
  const object = replaced(next)
  writeTo(store, { type: 'update', table: 'cluster', object, version: 1 })
  t.false(proofs.isManager('a'))
})

test('a joining node relies on its admission record until it has caught up', async (t) => {
  const root = signingKey(new Uint8Array(32).fill(7))
  const store = new Store()
  const presented = new Map([
    ['old', 3],
    ['new', 20],
  ])
  const certificate = (id: string): Uint8Array => {
    const serial = presented.get(id) ?? 0
    return issueCertificate(root, { peerId: `peer-${id}`, role: 'manager', serial })
  }
  const mesh = {
    handle: () => {},
    request: fakeRequest((id) => ({ certificate: certificate(id), roots: [] })),
  }
  const ids = ['first', 'old', 'new', 'worker']
  const proofs = new ManagerProofs(
    { store, mesh, clock: new SimulatedClock(), log: silentLogger },
    {
      version: 2,
      nodeId: 'self',
      rootPublicKey: Buffer.from(root.publicKey).toString('base64'),
      members: ids.map((id) => ({ nodeId: id, peerId: `peer-${id}`, addresses: [] })),
      admission: { index: 4, managers: ['first'] },
    },
  )
  t.true(proofs.isRequired, 'proofs are required even with an empty replica')
  t.true(proofs.isManager('first'))
  const provable = async (): Promise<string[]> => {
    for (const id of ids) await proofs.prove(id)
    return ids.filter((id) => proofs.isManager(id))
  }
  t.deepEqual(await provable(), ['first', 'new'])
  // Replay an earlier state of the swarm, in which `old` was a voter.
  const object = clusterDraft({ rootPublicKey: root.publicKey })
  writeTo(store, { type: 'create', table: 'cluster', object }, create.node(nodeDraft('old')))
  proofs.setServers([{ id: 'old', address: '', suffrage: 'voter' }])
  t.deepEqual(await provable(), ['first', 'new'])
  proofs.setServers([{ id: 'first', address: '', suffrage: 'voter' }])
  for (const id of ['a', 'b']) writeTo(store, create.node(nodeDraft(id)))
  writeTo(store, { type: 'update', table: 'nodes', object: nodeDraft('old'), version: 1 })
  t.deepEqual(await provable(), ['first', 'new'])
})
