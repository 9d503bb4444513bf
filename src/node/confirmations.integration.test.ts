/* Tests between real members, with Raft and the mesh on loopback ports. */
import test from 'ava'
import { systemClock } from '../base/clock.ts'
import { until } from '../base/testing/until.ts'
import { liveSwarm, type LiveNode } from '../cluster/testing/live-swarm.ts'
import { serviceDraft, serviceSpec, taskDraft } from '../store/testing/fixtures.ts'
import { Confirmations } from './confirmations.ts'

type Components = ConstructorParameters<typeof Confirmations>[0]

/** Returns a function that gives the reasons by node ID. */
function confirming({ member }: LiveNode, changes: Partial<Components> = {}) {
  const idle = { ownTasks: () => [], settleNetwork: () => Promise.resolve() }
  const components = { member, clock: systemClock, ...idle, ...changes }
  const confirmations = new Confirmations(components, { timeoutMs: 4_000 })
  return async () => Object.fromEntries(await confirmations.collect(new AbortController().signal))
}

async function untilReady({ member }: LiveNode): Promise<void> {
  await until(() => member.store.list('nodes').every(({ status }) => status.state === 'ready'))
}

test('a manager names each node that has not applied or reported everything', async (t) => {
  await using swarm = await liveSwarm(1, 3)
  const { a, b, c, d } = swarm
  await untilReady(a)
  const collect = confirming(a)
  t.deepEqual(await collect(), {}, 'nodes that lack the method only have to answer')

  confirming(b, { settleNetwork: () => new Promise(() => {}) })
  confirming(c)
  const { raft } = d.member
  const waitApplied = raft.waitApplied.bind(raft)
  raft.waitApplied = (index, options) => waitApplied(index + 1_000, options)
  confirming(d)
  await a.member.proposer.propose([
    { type: 'create', table: 'services', object: serviceDraft('service', serviceSpec('web', 1)) },
    { type: 'create', table: 'tasks', object: taskDraft('lost', { nodeId: c.id }) },
  ])
  t.deepEqual(await collect(), {
    [b.id]: 'it has not finished updating its network',
    [c.id]: 'it has not reported that task lost of web is not running',
    [d.id]: "it has not applied the swarm's latest changes",
  })
})

test('a worker confirms itself only while a leader answers', async (t) => {
  await using swarm = await liveSwarm(1, 1)
  const collect = confirming(swarm.b)
  t.deepEqual(await collect(), {})
  t.deepEqual(await collect(), {}, "despite the leader's rate limit for reads")
  await swarm.a.stop()
  t.regex((await collect())[swarm.b.id] ?? '', /cannot catch up with a leader/)
})
