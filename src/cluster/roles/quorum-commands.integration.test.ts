/** Tests commands that remove managers or force a new cluster, on real members with real links. */
import test from 'ava'
import { toHttpError } from '../../http/status.ts'
import { until } from '../../base/testing/until.ts'
import { withRole } from '../../store/demotion.ts'
import { proposeContended } from '../../store/transactions/contended-proposal.ts'
import { liveSwarm, type LiveNode } from '../testing/live-swarm.ts'
import { votersOf } from './votes.ts'

function revoke(by: LiveNode, node: LiveNode, options = { force: false }) {
  return by.swarm.management.revoke(node.id, options)
}

async function untilReplicated(label: string, nodes: readonly LiveNode[]): Promise<void> {
  await until(label, () => nodes.every((node) => node.labels.includes(label)))
}

test('nodes that rejoin a forced cluster with a longer log adopt its history', async (t) => {
  await using swarm = await liveSwarm(3, 1)
  const { a, b, c, d } = swarm
  await b.write('shared')
  await b.stop()
  for (let count = 0; count < 12; count += 1) await a.write(`lost${count}`)
  await untilReplicated('lost11', [c, d])
  await Promise.all([a, c, d].map((node) => node.stop()))
  await b.start()
  await b.forceNewCluster()
  await b.write('forced')
  await d.start()
  await untilReplicated('forced', [d])
  await b.forceNewCluster()
  await Promise.all([a.start(), c.start()])
  await b.write('twice')
  await untilReplicated('twice', [a, c, d])
  for (const node of [a, c, d]) {
    t.deepEqual([node.labels, node.member.role], [['shared', 'forced', 'twice'], 'worker'])
    await until(() => b.nodeRecord(node)?.status.state === 'ready')
  }
})

test('two managers that each forced a new cluster report the other as down, with a reason', async (t) => {
  await using swarm = await liveSwarm(2)
  const { a, b } = swarm
  await b.stop()
  await a.forceNewCluster()
  await a.write('of a')
  await a.stop()
  await b.start()
  await b.forceNewCluster()
  await b.write('of b')
  await a.start()
  for (const [self, other] of [
    [a, b],
    [b, a],
  ] as const) {
    await until(() => self.nodeRecord(other)?.status.message.includes('does not accept') === true)
    t.is(self.nodeRecord(other)?.status.state, 'down')
    await until(() => self.swarm.status().error.includes(`${other.name} leads a separately forced`))
    t.deepEqual(self.labels, [`of ${self.name}`])
  }
})

test('the root key is replaced when a former manager is revoked', async (t) => {
  await using swarm = await liveSwarm(2)
  const { a, b } = swarm
  const { store, proposer } = a.member
  await proposeContended(proposer, () => [withRole(a.nodeRecord(b) ?? t.fail(), 'worker')])
  await until(() => !store.get('managerKeys', b.id) && !a.nodeRecord(b)?.certificate)
  const root = store.cluster()?.rootPublicKey
  t.like(await revoke(a, b), { wasManager: true, warnings: undefined })
  t.notDeepEqual(store.cluster()?.rootPublicKey, root)
})

for (const target of ['leader', 'follower']) {
  test(`one of two managers continues alone after it revokes the ${target}`, async (t) => {
    await using swarm = await liveSwarm(2)
    const { a, b } = swarm
    const [survivor, revoked] =
      (a.swarm.leaderId() === a.id) === (target === 'leader') ? [b, a] : [a, b]
    const root = survivor.member.store.cluster()?.rootPublicKey
    await t.throwsAsync(revoke(survivor, survivor), { message: /cannot revoke itself/ })
    t.true((await revoke(survivor, revoked)).wasManager)
    t.deepEqual(
      [votersOf(survivor.member), survivor.nodeRecord(revoked)],
      [[survivor.id], undefined],
    )
    t.notDeepEqual(survivor.member.store.cluster()?.rootPublicKey, root)
    await survivor.write('alone')
  })
}

test('with one of three managers down, revoking another one requires force', async (t) => {
  await using swarm = await liveSwarm(3)
  const { a, b, c } = swarm
  await c.stop()
  await t.throwsAsync(revoke(b, a), { message: /these managers are down: c\..* --force/ })
  t.is(b.nodeRecord(a)?.spec.Role, 'manager')
  await revoke(b, a, { force: true })
  t.deepEqual(votersOf(b.member), [b.id])
  await b.write('alone')
  await c.start()
  await until(() => votersOf(c.member).length === 2 && c.labels.includes('alone'))
  await until(() => c.member.keys.dataKey(c.member.store) !== undefined)
  t.deepEqual(await c.swarm.management.joinTokens(), await b.swarm.management.joinTokens())
  await until(() => a.swarm.status().state === 'inactive')
})

test('revoking the only other manager while it is down requires force', async (t) => {
  await using swarm = await liveSwarm(2)
  const { a, b } = swarm
  const root = a.member.store.cluster()?.rootPublicKey
  await b.stop()
  await t.throwsAsync(revoke(a, b), {
    message: /With --force, this node first forces a new cluster/,
  })
  t.true((await revoke(a, b, { force: true })).wasManager)
  t.notDeepEqual(a.member.store.cluster()?.rootPublicKey, root)
  await a.write('alone')
  t.is(a.nodeRecord(b), undefined)
})

test('revoking does not force a new cluster when two of three managers are down', async (t) => {
  await using swarm = await liveSwarm(3)
  const { a, b, c } = swarm
  await b.stop()
  await c.stop()
  const { status, message } = toHttpError(await t.throwsAsync(revoke(a, b, { force: true })))
  t.is(status, 503)
  t.regex(message, /cannot be revoked .* --force-new-cluster/)
  t.is(votersOf(a.member).length, 3)
})

test('managers that leave give up their votes first', async (t) => {
  await using swarm = await liveSwarm(3)
  const { a, b, c } = swarm
  await c.stop()
  await t.throwsAsync(b.swarm.leave({ force: false }), { message: /will lose its quorum.*: c\./ })
  await a.demote(c)
  await until(() => votersOf(b.member).length === 2)
  await a.swarm.leave({ force: true })
  await b.write('alone')
  t.deepEqual(votersOf(b.member), [b.id])
})

test('a manager that leaves before it learns of its demotion gives up its vote', async (t) => {
  await using swarm = await liveSwarm(2)
  const { a, b } = swarm
  const [leader, leaver] = a.swarm.leaderId() === a.id ? [a, b] : [b, a]
  await Promise.all([leader.demote(leaver), leaver.swarm.leave({ force: true })])
  await leader.write('alone')
  t.deepEqual(votersOf(leader.member), [leader.id])
  t.is(leader.nodeRecord(leaver)?.status.message, 'left the swarm')
})

test('a manager that leaves right after its demotion does not break the quorum', async (t) => {
  await using swarm = await liveSwarm(2)
  const { a, b } = swarm
  await a.demote(a)
  await a.swarm.leave({ force: false })
  await b.write('alone')
  t.deepEqual(votersOf(b.member), [b.id])
})
