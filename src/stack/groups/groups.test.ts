import test from 'ava'
import type { NetworkJson } from '../../api/networks/network-json.ts'
import type { ServiceJson } from '../../api/services/service-json.ts'
import type { ListedVolumeJson } from '../../api/volumes/location-json.ts'
import { loadStack } from '../../compose/load.ts'
import { networkSpecs } from '../../compose/specs/object-specs.ts'
import { buildServiceSpec } from '../../compose/specs/service-spec.ts'
import { firstNodeOf, groupAnchorsOf } from '../../store/specs/single-host.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { StackDraft } from '../mounts/stack-draft.ts'
import { noFiles } from '../posted/no-files.ts'
import { groupServices } from './plan-groups.ts'

const SOCKET = { volumes: ['/var/run/docker.sock:/var/run/docker.sock'] }
const ON_FRONT = { networks: ['front'] }
const FRONT = { networks: { front: { external: true } } }
const SUBNET = { networks: { default: { ipam: { config: [{ subnet: '172.29.5.0/24' }] } } } }
const at = (address: string) => ({ networks: { default: { ipv4_address: address } } })

type Services = Record<string, object>

function load(services: Services, rest: object) {
  const entries = Object.entries(services).map(([key, value]) => [key, { image: 'i', ...value }])
  const text = JSON.stringify({ services: Object.fromEntries(entries), ...rest })
  const access = { ...noFiles, readText: () => text }
  return loadStack(['/c.yml'], { access, environment: {}, dialect: 'compose' })
}

/** Two nodes. A service runs on `a` unless `places` says otherwise. */
class Swarm {
  readonly specs = new Map<string, ServiceSpec>()
  places: Record<string, string> = {}
  volumes: Record<string, string> = {}
  front = {
    Id: 'f',
    Name: 'front',
    Driver: 'bridge',
    IPAM: { Config: [] },
  } as unknown as NetworkJson

  async deploy(name: string, declared: Services, rest: object = {}, { isOld = false } = {}) {
    const loaded = load(declared, rest)
    const all = [...this.specs].map(([ID, Spec]) => ({ ID, Spec }) as ServiceJson)
    const services = all.filter(({ ID }) => ID.startsWith(`${name}_`))
    const volumes = Object.entries(this.volumes).map(
      ([Name, NodeID]) => ({ Name, NodeID, Role: 'live' }) as ListedVolumeJson,
    )
    const draft = new StackDraft(loaded, name, { services, tasks: [], volumes })
    const networks = new Map('front' in loaded.stack.networks ? [['front', this.front]] : [])
    const others = all.filter((each) => !services.includes(each))
    const facts = {
      nodes: ['a', 'b'].map((id) => ({ id, name: id, isUsable: true })),
      nodesOf: (id: string) => [this.places[id] ?? 'a'],
      suitableNodes: async () => ['b', 'a'],
    }
    if (!isOld) await groupServices(draft, { name, written: loaded.stack, networks, others }, facts)
    const { stack } = draft.result()
    for (const key of draft.problems.length > 0 ? [] : Object.keys(declared)) {
      const context = { stack, name, secrets: new Map(), configs: new Map() }
      this.specs.set(`${name}_${key}`, buildServiceSpec(key, context))
    }
    return [...draft.problems, ...draft.notices].join('\n')
  }

  /** Lists a service's anchors, each with the node on which it first starts. */
  anchors(name: string): string[] {
    const { TaskTemplate } = this.specs.get(name) as ServiceSpec
    return groupAnchorsOf(TaskTemplate).map((mount) =>
      [mount.Source?.replace('skein-group_', ''), firstNodeOf(mount) ?? []].flat().join(' on '),
    )
  }
}

test('a socket groups the project, except for services that other rules place', async (t) => {
  const swarm = new Swarm()
  const services = {
    gate: SOCKET,
    site: {},
    many: { scale: 2 },
    agent: { deploy: { mode: 'global' } },
    placed: { deploy: { placement: { constraints: ['node.role==manager'] } } },
    db: { volumes: ['db:/db'], labels: { 'skein.standby': 'on' } },
    dump: { volumes: ['db:/db'] },
  }
  t.deepEqual((await swarm.deploy('s', services, { volumes: { db: {} } })).split('\n'), [
    'Warning: many (several replicas), agent (global), placed (its own placement), db (a standby) ' +
      'and dump (shares a volume with db) may run apart from the other services, but the Docker ' +
      "socket of gate lists only one node's containers. If they need each other, give them all a " +
      'constraint for the same node.',
    "gate and site stay together on one node, because the Docker socket of gate lists only one node's containers.",
  ])
  const grouped = [...swarm.specs.keys()].filter((name) => swarm.anchors(name).length > 0)
  t.deepEqual(grouped, ['s_gate', 's_site'])
  t.is(swarm.specs.get('s_site')?.Labels?.['skein.volumes'], undefined)
})

test('a socket of a global service, or of a project on a named node, groups nothing', async (t) => {
  const swarm = new Swarm()
  const global = { gate: { ...SOCKET, deploy: { mode: 'global' } }, site: {} }
  t.regex(await swarm.deploy('s', global), /^Warning: gate \(global\) may run apart/)
  t.deepEqual(swarm.anchors('s_site'), [])
  const deploy = { placement: { constraints: ['node.hostname == a'] } }
  t.is(await swarm.deploy('n', { gate: { ...SOCKET, deploy }, site: { deploy } }), '')
})

test('projects share the node of a bridge, and of a proxy on their overlay', async (t) => {
  const swarm = new Swarm()
  swarm.places = { old_app: 'b' }
  await swarm.deploy('old', { app: ON_FRONT }, FRONT, { isOld: true })
  t.regex(
    await swarm.deploy('new', { app: ON_FRONT, db: {} }, FRONT),
    /old_app may run apart from app/,
  )
  t.deepEqual([swarm.anchors('new_app'), swarm.anchors('new_db')], [['network_front on b'], []])

  const other = new Swarm()
  other.front = { ...other.front, Driver: 'overlay' }
  t.is(await other.deploy('first', { app: ON_FRONT, db: ON_FRONT }, FRONT), '')
  await other.deploy('proxy', { gate: { ...SOCKET, ...ON_FRONT } }, FRONT)
  t.regex(await other.deploy('late', { app: ON_FRONT }, FRONT), /^app and proxy_gate stay together/)
})

test('a deployed project moves only on request, and then to its data', async (t) => {
  const swarm = new Swarm()
  const services = { gate: SOCKET, db: { volumes: ['db:/db'] } }
  const [plain, asked] = [
    { volumes: { db: {} } },
    { volumes: { db: {} }, 'x-skein-single-node': 'yes' },
  ]
  await swarm.deploy('s', services, plain, { isOld: true })
  const before = structuredClone(swarm.specs)
  ;[swarm.places, swarm.volumes] = [{ s_db: 'b' }, { s_db: 'b' }]
  t.regex(await swarm.deploy('s', services, plain), /^Warning: gate and db run on a and b, but /)
  t.deepEqual(swarm.specs, before)
  const joined = { ...services, gate: { network_mode: 'service:db' } }
  t.regex(
    await swarm.deploy('s', joined, plain),
    /^\/c.yml:1: services.gate: .* add "x-skein-single/,
  )
  t.deepEqual(swarm.specs, before)

  t.regex(await swarm.deploy('s', services, asked), /^gate and db stay together on node b/)
  t.deepEqual(swarm.anchors('s_gate'), ['project_s on b'])
  const grouped = structuredClone(swarm.specs)
  swarm.volumes = { s_db: 'a', 'skein-group_project_s': 'a' }
  await swarm.deploy('s', services, asked)
  t.deepEqual(swarm.specs, grouped)
})

test('services whose volumes are on two nodes are not gathered', async (t) => {
  const swarm = new Swarm()
  swarm.volumes = { s_one: 'a', s_two: 'b' }
  const services = { gate: { volumes: [...SOCKET.volumes, 'one:/1'] }, db: { volumes: ['two:/2'] } }
  const text = await swarm.deploy('s', services, { volumes: { one: {}, two: {} } })
  t.regex(
    text,
    /^Warning: gate and db belong on one node, .* volumes tie them to a and b\. Move those/,
  )
  t.deepEqual(swarm.anchors('s_gate'), [])
})

test('network_mode names the final owner, also in another project', async (t) => {
  const swarm = new Swarm()
  await swarm.deploy('s', {
    vpn: { container_name: 'tunnel' },
    first: { network_mode: 'container:tunnel', depends_on: ['vpn'] },
    second: { network_mode: 'service:first' },
    host: { network_mode: 'host' },
    guest: { network_mode: 'service:host' },
  })
  await swarm.deploy('o', { third: { network_mode: 'container:tunnel' } })
  for (const name of ['s_first', 's_second', 'o_third']) {
    const networks = { Networks: [{ Target: 'none' }] }
    t.like(swarm.specs.get(name), {
      Labels: { 'skein.network-of': 's_vpn' },
      TaskTemplate: networks,
    })
    t.regex(swarm.anchors(name).join(), /^service_s_vpn/)
  }
  t.deepEqual(swarm.specs.get('s_guest')?.TaskTemplate.Networks, [{ Target: 'host' }])
  t.regex(
    await swarm.deploy('x', { a: { network_mode: 'container:missing' } }),
    /"missing" does not name/,
  )
})

test('members that share no anchor get a first node, and a copy schedule moves no other', async (t) => {
  const swarm = new Swarm()
  const services = {
    app: { volumes: ['app:/app'] },
    vpn: {
      ...at('172.29.5.2'),
      volumes: ['vpn:/vpn'],
      deploy: { labels: { 'skein.volumes.copy': '@daily' } },
    },
    client: { network_mode: 'service:vpn' },
  }
  await swarm.deploy('s', services, { ...SUBNET, volumes: { app: {}, vpn: {} } })
  t.deepEqual(
    ['s_app', 's_client'].map((name) => swarm.anchors(name)),
    [['network_s_default-local on b'], ['service_s_vpn on b']],
  )
  t.deepEqual(
    [...swarm.specs.values()].map(({ Labels }) => Labels?.['skein.volumes']),
    ['pin', 'move', undefined],
  )
})

test('fixed addresses add a bridge that reserves them, next to the overlay', async (t) => {
  const services = { dns: at('172.29.5.2'), app: {} }
  const swarm = new Swarm()
  await swarm.deploy('s', services, SUBNET)
  t.deepEqual(swarm.specs.get('s_dns')?.TaskTemplate.Networks, [
    { Target: 's_default', Aliases: ['dns'] },
    {
      Target: 's_default-local',
      Aliases: ['dns'],
      DriverOpts: { 'skein.ipv4_address': '172.29.5.2' },
    },
  ])
  const pool = { Subnet: '172.29.5.0/24', AuxiliaryAddresses: { 'skein.dns': '172.29.5.2' } }
  t.like(networkSpecs(load(services, SUBNET).stack, 's').own, [
    { Driver: 'overlay', IPAM: undefined },
    { Driver: 'bridge', IPAM: { Config: [pool] } },
  ])
  const external = { app: { networks: { front: { ipv4_address: '172.29.5.2' } } } }
  t.regex(await swarm.deploy('e', external, FRONT), /cannot give a container the address 172/)
})

const REFUSALS: [Services, object, RegExp][] = [
  [{ a: at('172.29.6.2') }, SUBNET, /ipv4_address: 172.29.6.2 is in none of the subnets/],
  [{ a: at('172.29.5.2') }, {}, /is in none of the subnets under networks.default.ipam/],
  [{ a: at('172.29.5.1') }, SUBNET, /is reserved for the network or its gateway/],
  [{ a: at('172.29.5.255') }, SUBNET, /is reserved/],
  [{ a: at('::1') }, SUBNET, /"::1" is not an IPv4 address/],
  [{ a: at('172.29.5.2'), b: at('172.29.5.2') }, SUBNET, /services.b.*service a has this address/],
  [{ a: { network_mode: 'service:b' } }, {}, /there is no service "b"/],
  [{ a: { network_mode: 'service:b' }, b: { network_mode: 'service:a' } }, {}, /a → b → a/],
  [{ a: { network_mode: 'service:b', ports: ['80:80'] }, b: {} }, {}, /move them to service b/],
  [{ a: {} }, { 'x-skein-single-node': 'maybe' }, /x-skein-single-node: must be true or false/],
]

test('addresses and owners that cannot work are refused at their line', (t) => {
  for (const [services, rest, message] of REFUSALS)
    t.throws(() => load(services, rest), { message })
})
