import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { ipBlock } from '../../base/ip-block.ts'
import { nodeAddresses, publishedAddresses } from '../../cluster/discovery/advertise.ts'
import { updateNode } from '../../control/commands/commands.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { readConfiguredAddresses } from '../../host/floating-addresses.ts'
import { fixedInterfaces, type Interfaces } from '../../host/host-addresses.ts'
import { FLOATING_LABEL } from '../../store/specs/floating-label.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import { Store } from '../../store/store.ts'
import type { Limitation } from '../../store/tables/node-limitations.ts'
import { nodeDraft, writeTo } from '../../store/testing/fixtures.ts'
import { configuration, multicastGroup } from './configuration.ts'
import { CONFIRM_MS, HolderCheck } from './holder-check.ts'
import { devicesIn } from './node-instances.ts'
import { labelProblems } from './problems.ts'

const ADDRESS = '10.0.0.50'

/** The nodes are n1 at 10.0.0.1, n2 at 10.0.0.2 and so on. */
function storeWith(
  ...nodes: readonly Partial<Record<'label' | 'site' | 'release', string>>[]
): Store {
  const store = new Store()
  for (const [
    index,
    { label = `${ADDRESS}/24`, site = '', release = '0.4.0' },
  ] of nodes.entries()) {
    const draft = nodeDraft(`n${index + 1}`, { advertiseHost: `10.0.0.${index + 1}` })
    const spec = { ...draft.spec, Labels: { [FLOATING_LABEL]: label, 'skein.site': site } }
    const description = { ...draft.description, hostname: draft.id, engineVersion: release }
    writeTo(store, { type: 'create', table: 'nodes', object: { ...draft, spec, description } })
  }
  return store
}

test('a new label must list usable addresses that no node of the site owns', (t) => {
  const store = storeWith({ label: 'old' }, {}, { site: 'far' })
  const node = defined(store.get('nodes', 'n1'), 'node')
  const set = (value: string): unknown => {
    const spec = { ...node.spec, Labels: { [FLOATING_LABEL]: value } }
    return updateNode(store, { id: node.id, version: versionOfSpec(node), spec })
  }
  for (const value of ['old', '10.0.0.3/24', '10.0.0.50/24, FD00::50/64'])
    t.notThrows(() => set(value))
  const refused = {
    'ADDRESS/PREFIX': ['', ADDRESS, '10.0.0.50/33', '10.0.0.50/24 dev lo', 'fd00::5%lo/64'],
    'prefix length': ['10.0.0.50/32', '10.0.0.50/0', 'fd00::5/128'],
    reserved: ['127.0.0.5/8', '224.0.0.5/24', 'fe80::5/64', '::ffff:10.0.0.5/120'],
    broadcast: ['10.0.0.0/24', '10.0.0.255/24'],
    twice: ['fd00::5/64,fd00:0::5/48'],
    'address of node n': ['10.0.0.1/24', '10.0.0.2/24'],
  }
  for (const [reason, values] of Object.entries(refused)) {
    for (const value of values) t.throws(() => set(value), { message: new RegExp(reason) }, value)
  }
})

test('a stored label is a problem if it is malformed, conflicts or is on an old node', (t) => {
  const store = storeWith({}, { label: 'x' }, { label: '10.0.0.1/24' }, { release: '0.3.0' })
  t.deepEqual(
    labelProblems(store).map(({ Subject }) => Subject),
    ['n2', 'n3', 'n4'],
  )
})

test('the group and router ID of an address are the same in every release', (t) => {
  t.is(multicastGroup('192.168.1.50'), '224.0.0.220')
  t.is(multicastGroup('fd00::50'), 'ff12::e800:5f')
  const text = configuration({ address: '192.168.1.50', device: 'eth0', preferenceFile: '/file' })
  t.regex(text, /virtual_router_id 157\n/)
})

test("the addresses of the user's keepalived are not advertised", (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'skein-keepalived-'))
  t.teardown(() => rmSync(directory, { recursive: true }))
  mkdirSync(join(directory, 'more'))
  const main = `include more/*
    static_ipaddress { 10.0.0.1/24 }
    vrrp_instance one {
      virtual_ipaddress {
        ! 10.0.0.7 }
        ${ADDRESS}/24 brd 10.0.0.255 dev eth0
        @main 10.0.0.51
      }
    }`
  writeFileSync(join(directory, 'keepalived.conf'), main)
  writeFileSync(
    join(directory, 'more/two'),
    'include ../*.conf\nvirtual_ipaddress_excluded\n{ FD00:0::5 }',
  )
  const floating = readConfiguredAddresses([directory])
  t.deepEqual(floating, [ADDRESS, '10.0.0.51', 'fd00::5'])

  const host = (...own: readonly string[]): Interfaces => {
    const eth0 = [...floating, ...own].map((address) => ({ address, internal: false }))
    return fixedInterfaces({ eth0 }, new Set(floating))
  }
  const node = nodeAddresses({ host: '0.0.0.0', port: 2377 }, '', host('10.0.0.1'))
  const expected = { advertiseHost: '10.0.0.1', addresses: ['/ip4/10.0.0.1/tcp/2377'] }
  t.deepEqual(publishedAddresses(node, '10.0.0.1', host()), expected)
  t.deepEqual(publishedAddresses(node, ADDRESS, host('10.0.0.1')), expected)
})

test('Wi-Fi carries the address only while no wired device is in the subnet', (t) => {
  const entry = { address: ADDRESS, subnet: ipBlock('10.0.0.0/24') }
  const wlan0 = [{ address: '10.0.0.2', internal: false }]
  const withWired = (address: string): string[] =>
    devicesIn(entry, { wlan0, eth0: [{ address, internal: false }] })
  t.deepEqual(withWired('10.0.0.1'), ['eth0'])
  t.deepEqual(withWired('10.9.0.1'), ['wlan0'])
})

/** Returns n1's reports after two passes. A node that is missing from `held` does not answer. */
async function reports(store: Store, held: { n1: boolean; n2?: boolean }): Promise<string[]> {
  const clock = new ManualClock()
  const messages: string[] = []
  const check = new HolderCheck({
    nodeId: 'n1',
    store,
    clock,
    signal: new AbortController().signal,
    limitations: { set: (_topic, found?: Limitation) => void messages.push(found?.message ?? '') },
    ownStates: () => [{ address: ADDRESS, isHeld: held.n1 }],
    mesh: {
      request: (_id, method) =>
        held.n2 === undefined
          ? Promise.reject(new SwarmError('UNAVAILABLE', 'unreachable'))
          : method.response().parseAsync([{ address: ADDRESS, isHeld: held.n2 }]),
    },
  })
  await check.pass()
  await clock.advance(CONFIRM_MS)
  await check.pass()
  return messages
}

test('several holders or none are reported only if that lasts, and within one site', async (t) => {
  const store = storeWith({}, {})
  t.regex((await reports(store, { n1: true, n2: true })).join(), /^,.*several holders/)
  t.regex((await reports(store, { n1: false, n2: false })).join(), /^,.*not held/)
  t.deepEqual(await reports(store, { n1: false, n2: true }), ['', ''])
  t.deepEqual(await reports(store, { n1: false }), ['', ''])
  t.deepEqual(await reports(storeWith({}, { site: 'far' }), { n1: true, n2: true }), ['', ''])
})
