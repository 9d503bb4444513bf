/** Covers the cases that `cluster-tests/networking/explain-to.test.ts` cannot set up cheaply. */
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { createStore } from '../../network/dns/testing/fixture.ts'
import { addressEntries } from '../../network/policy/address-elements.ts'
import { toKernelRules } from '../../network/policy/ruleset.ts'
import { running } from '../../network/testing/service-fixture.ts'
import { refusingRules } from '../../policy/network/restrictions.ts'
import type { Workload } from '../../policy/workload.ts'
import { STACK_LABEL } from '../../store/specs/spec.ts'
import type { NetworkRule } from '../../store/tables/policy.ts'
import type { Task } from '../../store/tables/tasks.ts'
import {
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../store/testing/fixtures.ts'
import { gatherEvidence, type Nodes } from './evidence.ts'
import { PROBES_MAX } from './methods.ts'
import { parseDestination } from './routes.ts'
import { judge } from './steps.ts'

const VIRTUAL_ADDRESS = '10.96.0.3'

/** Checks a connection from `gate` to `web`, which has a local task and these remote ones. */
async function check(to: string, remote: readonly Partial<Task>[], overrides: Partial<Nodes> = {}) {
  const store = createStore()
  writeTo(store, { type: 'create', table: 'nodes', object: nodeDraft('far') })
  for (const [index, fields] of remote.entries()) {
    const own = { slot: index + 2, address: `10.0.1.${index + 2}`, status: running(), ...fields }
    const object = taskDraft(`task-${index}`, {
      serviceId: 'web',
      serviceName: 'web',
      nodeId: 'far',
      ...own,
    })
    writeTo(store, { type: 'create', table: 'tasks', object })
  }
  const backends = store
    .find('tasks', 'serviceId', 'web')
    .flatMap(({ address, status }) => (status.health === 'unhealthy' ? [] : (address ?? [])))
  const probed: string[] = []
  const nodes: Nodes = {
    resolve: async () => ({ source: 'resolver', addresses: [VIRTUAL_ADDRESS], backends }),
    probe: async (_, { targets, protocol }) => {
      probed.push(...targets.map(({ address }) => address))
      const outcome = protocol === 'tcp' ? 'connected' : undefined
      return targets.map(({ address }) => ({ address, outcome, answersPing: true }))
    },
    sockets: async () => [{ port: 80, isLoopback: false }],
    ...overrides,
  }
  const sources = {
    store,
    nodes,
    shown: (task: Task) => task,
    signal: new AbortController().signal,
  }
  const client = defined(store.get('tasks', 'gate-task-001'), 'the client')
  const steps = judge(await gatherEvidence(sources, client, parseDestination(to)))
  const remarks = steps.filter(({ Result }) => Result !== 'ok')
  return {
    probed,
    remarks: remarks.map(({ Step, Result, Message }) => `${Step} ${Result}: ${Message}`),
  }
}

const olderRelease = () => Promise.reject(new SwarmError('UNIMPLEMENTED', 'no handler'))

test('explain --to samples a large service, and says so', async (t) => {
  const { probed, remarks } = await check(
    'web:80',
    Array.from({ length: 199 }, () => ({})),
  )
  t.is(probed.length, 13)
  t.true(probed.length <= PROBES_MAX)
  t.deepEqual(remarks, ['replicas warning: only 12 of the 200 replicas were checked'])
})

test('explain --to warns about an unhealthy replica while another one serves', async (t) => {
  const { remarks } = await check('web:80', [{ status: { ...running(), health: 'unhealthy' } }])
  t.deepEqual(remarks, [
    'replicas warning: web.2: out of the load balancer, because the health check fails',
  ])
})

test('explain --to leaves a UDP connection unchecked', async (t) => {
  const { remarks } = await check('web:80/udp', [])
  t.deepEqual(remarks, ['connection unchecked: UDP has no handshake, so nothing was sent'])
})

test("explain --to leaves steps unchecked if the client's node is too old, but not the server's", async (t) => {
  const { probed, remarks } = await check('web:80', [{}], { resolve: olderRelease })
  t.deepEqual(probed, [])
  t.deepEqual(
    remarks.map((remark) => /^(\w+) unchecked: .* runs an older release$/.exec(remark)?.[1]),
    ['name', 'path', 'connection'],
  )
  t.deepEqual((await check('web:80', [{}], { sockets: olderRelease })).remarks, [])
})

test('explain --to probes no address outside the swarm', async (t) => {
  const addresses = ['192.0.2.9']
  const resolve: Nodes['resolve'] = async () => ({
    source: 'hosts-file',
    addresses,
    backends: addresses,
  })
  const { probed, remarks } = await check('web:80', [], { resolve })
  t.deepEqual(probed, [])
  t.regex(remarks.join('\n'), /^name unchecked: web resolves to 192.0.2.9 in \/etc\/hosts.*$/)
})

test("explain --to prefers the client's own stack, and advises a change that a deployment keeps", async (t) => {
  const store = createStore()
  const add = (stack: string, name: string, networkId: string): void => {
    const id = `${stack}_${name}`
    const spec = serviceSpec(id, 1, { Labels: { [STACK_LABEL]: stack } })
    const networks = [{ networkId, aliases: [name] }]
    const endpoint = { ports: [], allocatedFor: 0, virtualAddresses: [], networks }
    const task = taskDraft(id, { serviceId: id, serviceName: id, nodeId: 'here', networks })
    writeTo(store, {
      type: 'create',
      table: 'services',
      object: { ...serviceDraft(id, spec), endpoint },
    })
    writeTo(store, { type: 'create', table: 'tasks', object: task })
  }
  const spec = { Name: 'shop_data', Labels: { [STACK_LABEL]: 'shop' } }
  writeTo(store, {
    type: 'create',
    table: 'networks',
    object: { id: 'data', spec, subnet: '10.97.0.0/24' },
  })
  add('shop', 'web', 'front')
  add('shop', 'db', 'data')
  add('blog', 'db', 'back')
  const side = serviceSpec('shop_side', 1, {
    Labels: { [STACK_LABEL]: 'shop' },
    TaskTemplate: { ...serviceSpec('').TaskTemplate, RunOptions: { networkOwner: 'shop_db' } },
  })
  writeTo(store, { type: 'create', table: 'services', object: serviceDraft('side', side) })
  const nodes: Nodes = {
    resolve: async () => ({ source: 'unknown', addresses: [], backends: [] }),
    probe: async () => [],
    sockets: async () => [],
  }
  const sources = {
    store,
    nodes,
    shown: (task: Task) => task,
    signal: new AbortController().signal,
  }
  const client = defined(store.get('tasks', 'shop_web'), 'the client')
  const advice = async (to: string): Promise<string[]> =>
    judge(await gatherEvidence(sources, client, parseDestination(to))).flatMap(
      ({ Advice }) => Advice ?? [],
    )
  const edit = (network: string): string[] => [
    `In the file of stack shop, add ${network} to the networks of web, and deploy it again.`,
  ]
  t.deepEqual(await advice('db:80'), edit('data'))
  t.deepEqual(await advice('side:80'), ['Connect to shop_db instead.'])
  t.deepEqual(await advice('blog_db:80'), edit('the external network back'))
})

test('explain --to refuses a malformed destination', (t) => {
  t.deepEqual(parseDestination('DB.:53/udp'), { host: 'db', port: 53, protocol: 'udp' })
  for (const text of [
    '',
    'db',
    ':80',
    'db:0',
    'db:65536',
    'db:80/sctp',
    '[::1]:80',
    'a b:80',
    'db:80\n',
  ])
    t.throws(() => parseDestination(text), { code: 'INVALID_ARGUMENT' }, text)
})

test("the verdict of network rules agrees with the kernel's sets", (t) => {
  const rules: NetworkRule[] = [
    {
      name: 'a',
      mode: 'enforce',
      target: { stacks: ['shop'] },
      except: { services: ['web'] },
      from: { services: ['web'] },
    },
    { name: 'b', mode: 'warn', target: { services: ['db', 'web'] }, from: { stacks: ['blog'] } },
    {
      name: 'c',
      mode: 'enforce',
      target: { services: ['db', 'wiki'] },
      from: { services: ['cache'] },
    },
    { name: 'd', mode: 'enforce', target: { services: ['cron'] }, to: [] },
  ]
  const workloads = Object.entries({
    web: 'shop',
    db: 'shop',
    cache: 'shop',
    wiki: 'blog',
    cron: undefined,
  }).map(([name, stack]): Workload => ({ kind: 'service', name, stack }))
  const rulesIn = (workload: Workload, set: string): Set<string> => {
    const holder = {
      address: '10.0.0.2',
      workload,
      serviceId: 'id',
      isLocal: true,
      isProbed: false,
      ports: [],
    }
    const entries = addressEntries(toKernelRules(rules), [holder], () => 1)
    return new Set(
      entries.flatMap((entry) => (entry.set.startsWith(set) ? entry.set.slice(-1) : [])),
    )
  }
  const verdicts = new Set<number>()
  for (const client of workloads) {
    for (const server of workloads) {
      const guarding = rulesIn(server, 'guarded_')
      const isAdmitted = client === server || !guarding.isDisjointFrom(rulesIn(client, 'admitted_'))
      const refusing = refusingRules(rules, { client, server }).map(({ name }) => name)
      t.deepEqual(refusing, isAdmitted ? [] : [...guarding], `${client.name} to ${server.name}`)
      verdicts.add(refusing.length)
    }
  }
  t.deepEqual(verdicts, new Set([0, 1, 2]))
})
