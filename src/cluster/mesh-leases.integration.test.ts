/* Tests lease requests between real members, with Raft and the mesh on loopback ports. */
import test from 'ava'
import { defined } from '../base/assert.ts'
import { until } from '../base/testing/until.ts'
import { createService } from '../control/commands/commands.ts'
import { serviceSpec } from '../store/testing/fixtures.ts'
import { liveSwarm, type LiveNode } from './testing/live-swarm.ts'
import { unchecked } from '../base/testing/mesh-methods.ts'

test('a leader grants a node its own leases, and only while it has a quorum', async (t) => {
  await using swarm = await liveSwarm(2)
  const { a, b } = swarm
  const { store, proposer, raft } = a.member
  const Labels = { 'skein.partition': 'stop:5m' }
  const spec = serviceSpec('web', 1, { Mode: { Global: {} }, Labels })
  await proposer.propose(createService(store, { id: 'web', spec }))
  const taskOf = ({ id }: LiveNode) => store.find('tasks', 'nodeId', id)[0]
  await until(() => [a, b].every((node) => taskOf(node)?.status.state === 'assigned'))
  const [ofA, ofB] = [a, b].map((node) => {
    return { leaseId: defined(taskOf(node)?.partition, 'contract').leaseId, isHeld: false }
  })
  const requests = [defined(ofA, 'request'), defined(ofB, 'request')]
  const abort = new AbortController()
  const renew = async ({ member }: LiveNode, list = requests): Promise<string[]> => {
    const answers = await member.leases.renew(list, { signal: abort.signal })
    return answers.map(({ type }) => type)
  }
  t.deepEqual(await renew(a), ['granted', 'refused'])
  t.deepEqual(await renew(b), ['refused', 'granted'])

  const many = Array.from({ length: 501 }, () => requests).flat()
  t.deepEqual((await renew(b, many)).slice(999), ['granted', 'refused', 'granted'])
  for (const body of [many, undefined, [{ leaseId: 7 }]]) {
    const response = b.member.mesh.request(a.id, unchecked('leases.renew'), body)
    await t.throwsAsync(response, { code: 'INVALID_ARGUMENT' })
  }
  await t.throwsAsync(a.member.mesh.request(b.id, unchecked('leases.renew'), []), {
    code: 'NOT_LEADER',
  })

  await b.stop()
  const unconfirmed = t.throwsAsync(renew(a))
  await until(() => raft.role !== 'leader')
  abort.abort()
  await unconfirmed
})
