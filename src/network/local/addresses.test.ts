/** Tests the allocation of subnets and addresses, and the stored form of node-local networks. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { at } from '../../base/assert.ts'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { chooseAddress, chooseSubnets, type TakenRange } from './addresses.ts'
import { assertBridgeOptions } from './bridge-options.ts'
import type { AddressPool, LocalNetwork, SubnetRequest } from './local-network.ts'
import { NodeLocalNetworks } from './local-networks.ts'

const REQUEST = { id: 'f'.repeat(64), name: 'front' }

function taken(...ranges: readonly string[]): TakenRange[] {
  return ranges.map((range) => ({ range, holder: 'route via wg0' }))
}

function networkWith(...requests: readonly SubnetRequest[]): LocalNetwork {
  const hasIpv6 = requests.some(({ subnet }) => subnet.includes(':'))
  const subnets = chooseSubnets({ ...REQUEST, subnets: requests, hasIpv6 }, [])
  return { ...REQUEST, ...at(subnets, 0), createdAt: '', isRangeFixed: true, hasIpv6, subnets }
}

/** Allocates subnets one after another, as for a series of new networks. */
function allocate(count: number, ranges: TakenRange[], pools?: readonly AddressPool[]): string[] {
  return Array.from({ length: count }, () => {
    const { subnet } = at(chooseSubnets(REQUEST, ranges, pools), 0)
    ranges.push(...taken(subnet))
    return subnet
  })
}

test('the first networks get Docker’s subnets, except those that the host uses', (t) => {
  t.deepEqual(allocate(6, taken('172.17.0.1/16', '172.18.0.0/15')), [
    ...[20, 21, 22, 23].map((octet) => `172.${octet}.0.0/16`),
    '172.24.0.0/22',
    '172.24.4.0/22',
  ])
  t.throws(() => allocate(1, taken('0.0.0.0/0')), { code: 'RESOURCE_EXHAUSTED' })
})

test('250 networks fit even if a VPN, a LAN and a swarm use most private ranges', (t) => {
  const subnets = allocate(250, taken('172.16.0.0/12', '192.168.0.0/16', '10.128.0.0/9'))
  t.is(new Set(subnets).size, 250)
  t.true(subnets.every((subnet) => /^10\.11[2-5]\./.test(subnet)))
})

test('configured pools replace the defaults of their IP version', (t) => {
  const pools = [{ base: '10.9.0.0/23', size: 24 }]
  t.deepEqual(allocate(1, taken('10.9.0.7/32'), pools), ['10.9.1.0/24'])
  t.throws(() => allocate(3, [], pools), { message: /--default-address-pool/ })
  const dual = { ...REQUEST, hasIpv6: true }
  t.regex(at(chooseSubnets(dual, [], pools), 1).subnet, /^fd[\da-f]{2}:[\da-f:]+::\/64$/)
  const [ipv4, ipv6] = chooseSubnets(dual, taken('fd00::/9'), [{ base: 'fd00::/8', size: 64 }])
  t.deepEqual([ipv4?.subnet, ipv6?.gateway], ['172.17.0.0/16', 'fd80::1'])
})

test('invalid and overlapping subnets are refused with the reason', (t) => {
  const subnet = '172.19.4.0/24'
  const rejected: readonly (readonly [readonly SubnetRequest[], RegExp])[] = [
    [[{ subnet: '10.1.2.0/24' }], /overlaps with 10.1.0.0\/16 \(route via wg0\)/],
    [[{ subnet }, { subnet: '172.19.0.0/16' }], /another subnet of this network/],
    [[{ subnet: '10.0.0.1' }], /is not an IPv4 subnet/],
    [[{ subnet: '127.1.0.0/24' }], /reserved range/],
    [[{ subnet: 'fd00::/64' }], /add --ipv6/],
    [[{ subnet, gateway: '172.19.4.255' }], /gateway 172.19.4.255 is not in/],
    [[{ subnet, ipRange: '172.19.0.0/16' }], /is not a CIDR block within/],
    [[{ subnet, auxAddresses: { a: '::1' } }], /auxiliary address ::1 is not in/],
    [[{ subnet, gateway: '172.19.4.9', auxAddresses: { a: '172.19.4.9' } }], /also an auxiliary/],
  ]
  for (const [subnets, message] of rejected) {
    t.throws(() => chooseSubnets({ ...REQUEST, subnets }, taken('10.1.0.0/16')), { message })
  }
})

test('a container gets the requested address, or else the lowest free one', (t) => {
  const network = networkWith(
    { subnet: '10.1.0.0/24', ipRange: '10.1.0.8/30', auxAddresses: { router: '10.1.0.9' } },
    { subnet: 'FD00:0:1::/64' },
    { subnet: '10.2.0.0/30' },
  )
  const inUse = new Set<string>()
  const next = (family: 'ipv4' | 'ipv6', requested?: string): string => {
    const { address, gateway } = chooseAddress(network, { family, requested }, inUse)
    inUse.add(address)
    return `${address} via ${gateway}`
  }
  t.deepEqual(
    [next('ipv4'), next('ipv4'), next('ipv4'), next('ipv4', '10.1.0.200')],
    [
      '10.1.0.10 via 10.1.0.8',
      '10.1.0.11 via 10.1.0.8',
      '10.2.0.2 via 10.2.0.1',
      '10.1.0.200 via 10.1.0.8',
    ],
  )
  t.throws(() => next('ipv4'), { code: 'RESOURCE_EXHAUSTED' })
  t.throws(() => next('ipv4', '10.1.0.9'), { message: /already in use/ })
  t.throws(() => next('ipv4', '10.3.0.1'), { message: /is not in 10.1.0.0\/24 or 10.2.0.0\/30/ })
  t.is(next('ipv6'), 'fd00:0:1::2 via fd00:0:1::1')
  t.throws(() => next('ipv6', 'fd00:0:1:0::0002'), { message: /already in use/ })
})

test('bridge options with invalid values are refused', (t) => {
  const rejected = {
    'bridge.enable_icc=no': /must be true or false/,
    'bridge.name=a"b': /must start with a letter/,
    'bridge.gateway_mode_ipv6=routed': /use nat or nat-unprotected/,
    'host_ipv6=fe80::1%eth0': /must be an IPv6 address/,
    'driver.mtu=1000': /IPv6 needs an MTU of at least 1280/,
    'bridge.stp=on': /unknown bridge option/,
  }
  for (const [text, message] of Object.entries(rejected)) {
    const [key = '', value = ''] = `com.docker.network.${text}`.split('=')
    const request = { ...REQUEST, hasIpv6: true, options: { [key]: value } }
    t.throws(() => assertBridgeOptions(request), { message })
  }
})

test('networks of release 0.2.0 open, and the default one follows the pools', async (t) => {
  const dataDirectory = mkdtempSync(join(tmpdir(), 'skein-networks-'))
  t.teardown(() => rmSync(dataDirectory, { recursive: true }))
  mkdirSync(join(dataDirectory, 'networks'))
  for (const [id, name, prefix] of [
    ['aa', 'bridge', '172.17'],
    ['bb', 'old', '172.30'],
  ] as const) {
    const addresses = { subnet: `${prefix}.0.0/16`, gateway: `${prefix}.0.1` }
    const record = { id, name, createdAt: '', isRangeFixed: false, ...addresses }
    writeFileSync(join(dataDirectory, 'networks', `${id}.json`), JSON.stringify(record))
  }
  const components = {
    clock: systemClock,
    random: seededRandom(1),
    log: silentLogger,
    native: { type: 'absent', reason: 'a test' },
    enableForwarding: () => Promise.resolve(false),
    swarmRanges: () => [],
  } as const
  const options = { dataDirectory, addressPools: [{ base: '10.9.0.0/16', size: 24 }] }
  await using networks = await NodeLocalNetworks.open(components, options)
  await networks.create({ name: 'new', subnets: [{ subnet: 'fd00:1::/64' }], hasIpv6: true })
  await using reopened = await NodeLocalNetworks.open(components, options)
  t.deepEqual(
    reopened.list().map(({ name, subnets }) => [name, ...subnets.map(({ subnet }) => subnet)]),
    [
      ['bridge', '10.9.0.0/24'],
      ['new', '10.9.1.0/24', 'fd00:1::/64'],
      ['old', '172.30.0.0/16'],
    ],
  )
})
