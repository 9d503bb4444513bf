/** Tests the services and nodes for which network rules cannot be enforced. */
import test from 'ava'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { POLICY_ID, type NetworkRule, type RuleMode } from '../../store/tables/policy.ts'
import { nodeDraft, serviceSpec } from '../../store/testing/fixtures.ts'
import { networkViolations, taskViolation, unenforcedViolations } from './violations.ts'

const RULE: NetworkRule = {
  name: 'data',
  mode: 'enforce',
  target: { services: ['db'] },
  from: { services: ['api'], stacks: ['shop'] },
}

async function startSwarm(mode?: RuleMode): Promise<FakeSwarm> {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  if (mode === undefined) return swarm
  const object = { id: POLICY_ID, spec: { admission: {}, network: [{ ...RULE, mode }] } }
  swarm.write([{ type: 'create', table: 'policies', object }])
  return swarm
}

test('rules are refused for services on host, macvlan and ipvlan networks', async (t) => {
  const swarm = await startSwarm()
  for (const Driver of ['overlay', 'macvlan', 'ipvlan']) {
    const object = { id: `id${Driver}`, spec: { Name: `my-${Driver}`, Driver } }
    swarm.write([{ type: 'create', table: 'networks', object }])
  }
  const modes = (name: string, Target: string, Labels = {}): string[] => {
    const spec = { ...serviceSpec(name, 1, { Networks: [{ Target }] }), Labels }
    return networkViolations(swarm.store, [RULE], spec).map(({ mode }) => mode)
  }
  for (const network of ['host', 'my-macvlan', 'idipvlan', 'idmac']) {
    t.deepEqual(modes('db', network), ['enforce'], network)
    t.deepEqual(modes('web', network), [], network)
  }
  for (const network of ['my-overlay', 'none', 'bridge']) t.deepEqual(modes('db', network), [])
  t.deepEqual(modes('api', 'host'), ['enforce'])
  t.deepEqual(modes('api', 'my-macvlan'), [])
  t.deepEqual(modes('shop_agent', 'host', { 'com.docker.stack.namespace': 'shop' }), ['warn'])
})

test('a node refuses a task on the host network, even if it can enforce rules', async (t) => {
  const { store } = await startSwarm()
  const node = { ...nodeDraft('n0').description, enforcesNetworkRules: true }
  const spec = { ContainerSpec: { Image: 'i' } }
  const task = { spec, networks: [{ networkId: 'host', aliases: [] }] }
  t.regex(taskViolation(store, RULE, { task, node })?.reason ?? '', /the host network cannot be/)
  t.is(taskViolation(store, RULE, { task: { spec }, node }), undefined)
  const joined = {
    spec: { ...spec, RunOptions: { networkOwner: 'vpn' } },
    networks: [{ networkId: 'none', aliases: [] }],
  }
  t.regex(
    taskViolation(store, RULE, { task: joined, node })?.reason ?? '',
    /network of service vpn/,
  )
})

test('a restricted task waits for a node that can enforce its rule', async (t) => {
  const swarm = await startSwarm('enforce')
  const [db, api] = [
    swarm.createService(serviceSpec('db', 1)),
    swarm.createService(serviceSpec('api', 1)),
  ]
  await swarm.settle()
  t.is(swarm.running(api).length, 1)
  t.regex(swarm.tasks(db)[0]?.status.err ?? '', /1 node cannot enforce the network rule "data"/)
  swarm.addNode('n1', {
    description: { ...nodeDraft('n1').description, enforcesNetworkRules: true },
  })
  await swarm.settle()
  t.is(swarm.running(db)[0]?.nodeId, 'n1')
  t.deepEqual(unenforcedViolations(swarm.store, [RULE], swarm.service(db)), [])
})

test('a waiting task is scheduled once its rule is removed', async (t) => {
  const swarm = await startSwarm('enforce')
  const db = swarm.createService(serviceSpec('db', 1))
  await swarm.settle()
  t.is(swarm.running(db).length, 0)
  swarm.write([{ type: 'remove', table: 'policies', id: POLICY_ID }])
  await swarm.settle()
  t.is(swarm.running(db).length, 1)
})

test('a rule that warns does not affect scheduling, and its unchecked task is reported', async (t) => {
  const swarm = await startSwarm('warn')
  const db = swarm.createService(serviceSpec('db', 1))
  await swarm.settle()
  const [violation] = unenforcedViolations(swarm.store, [RULE], swarm.service(db))
  t.regex(violation?.reason ?? '', /^a task runs on host-n0, which cannot enforce the rule: it/)
})
