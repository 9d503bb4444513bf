/** Tests when an encrypted network can be created, and which nodes get its tasks. */
import test from 'ava'
import { serviceSpec, nodeDraft } from '../../store/testing/fixtures.ts'
import type { NetworkSpec } from '../../store/specs/spec.ts'
import { networkWarnings } from '../commands/limitations.ts'
import { createNetwork } from '../commands/network-commands.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'

const SAFE: NetworkSpec = { Name: 'safe', Options: { encrypted: '' } }

test('tasks on an encrypted network run only on nodes that support encryption', async (t) => {
  const swarm = new FakeSwarm()
  const { store } = swarm
  await swarm.start(1)
  const create = (spec: NetworkSpec) => createNetwork(store, { id: spec.Name, spec })
  t.throws(() => create({ ...SAFE, Ingress: true }), { message: /put the services on an/ })
  t.throws(() => create({ ...SAFE, Driver: 'bridge' }), { message: /bridge has no option/ })
  swarm.write(create(SAFE))
  const spec = serviceSpec('web', 2, { Networks: [{ Target: 'safe' }] })
  const web = swarm.createService(spec)
  await swarm.settle()
  const [waiting] = swarm.tasks(web)
  t.regex(waiting?.status.err ?? '', /1 node cannot be on encrypted networks/)
  t.deepEqual(networkWarnings(store, spec), [
    'networks: tasks will not be scheduled on host-n0, which cannot encrypt traffic on safe; ' +
      'run skein doctor to see why',
  ])
  const { description } = nodeDraft('n1')
  swarm.addNode('n1', { description: { ...description, encrypts: true } })
  await swarm.settle()
  t.deepEqual(
    swarm.running(web).map(({ nodeId }) => nodeId),
    ['n1', 'n1'],
  )
})

test('an encrypted network cannot be created while the swarm has 0.1.0 nodes', async (t) => {
  const swarm = new FakeSwarm(1, 24, 1)
  await swarm.start(1)
  t.throws(() => createNetwork(swarm.store, { id: 'safe', spec: SAFE }), {
    code: 'FAILED_PRECONDITION',
    message: /has Skein 0\.1\.0 nodes, which would send in clear text/,
  })
})
