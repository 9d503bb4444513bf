/** Loads an example of every generated rule set with the `nft` of another Debian suite. */
import { spawnSync } from 'node:child_process'
import { globSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { ROOT } from '../../scripts/daemon-process.ts'
import { kernelNames } from '../../src/host/kernel-names.ts'
import { forwardingRules } from '../../src/network/forwarding-filter.ts'
import { markRules } from '../../src/network/ipvs/mark-rules.ts'
import { localRules } from '../../src/network/local/rules.ts'
import { balancerRules } from '../../src/network/nftables/base-ruleset.ts'
import { buildBaseRuleset } from '../../src/network/plane/base-ruleset.ts'
import type { DesiredDataPlane } from '../../src/network/plane/desired-plane.ts'
import { buildGuardRuleset } from '../../src/network/plane/firewall/port-guard.ts'
import { buildPolicyRuleset, toKernelRules } from '../../src/network/policy/ruleset.ts'
import { replyRules } from '../../src/network/uplinks/reply-plan.ts'
import { wireguardRules } from '../../src/network/wireguard/rules.ts'
import { masqueradeScript } from '../../src/runtime/bridge-task-networks.ts'
import { debianTest } from './debian/debian-test.ts'
import { SUITE, prepare } from './debian/hardware.ts'

const FAMILIES = ['ipv4', 'ipv6'] as const
const NAMES = kernelNames('node1')
const noElements = (): string => ''

const POLICY = toKernelRules([
  { name: 'tunnel', mode: 'enforce', target: {}, from: {} },
  {
    name: 'outside',
    mode: 'warn',
    target: {},
    from: {},
    to: [{ cidr: '192.0.2.0/24', ports: { protocol: 'tcp', from: 80, to: 90 } }, { cidr: '::/0' }],
  },
])

const LOCAL_NETWORKS = [
  {},
  { isInternal: true },
  { options: { 'com.docker.network.bridge.enable_icc': 'false' } },
  { options: { 'com.docker.network.host_ipv4': '192.0.2.1' } },
].map((settings, index) => ({
  ...settings,
  bridge: `skn${index}`,
  gateway: `172.18.${index}.1`,
  subnets: [
    { subnet: `172.18.${index}.0/24`, gateway: `172.18.${index}.1` },
    { subnet: `fd00:${index}::/64`, gateway: `fd00:${index}::1` },
  ],
}))

const DATA_PLANE: DesiredDataPlane = {
  nodeId: 'node1',
  subnet: '10.32.1.0/24',
  gateway: '10.32.1.1',
  tunnelAddress: '10.32.1.0',
  vxlan: { id: 4_096, port: 4_789, macAddress: '02:00:00:00:00:01' },
  peers: [
    {
      nodeId: 'node2',
      subnet: '10.32.2.0/24',
      tunnelAddress: '10.32.2.0',
      nextHop: '10.32.2.0',
      addresses: [],
      macAddress: '02:00:00:00:00:02',
      mark: 2,
    },
  ],
  virtualRanges: [],
  insideRanges: ['10.32.0.0/12'],
  tasks: [],
  networks: [],
  encrypts: true,
  encrypted: new Set(),
  ipv6Prefix: 'fd12:3456:789a::/96',
  notes: [],
}

/** The scripts of each source file that generates a table. */
const SCRIPTS: Readonly<Record<string, readonly string[]>> = {
  'network/forwarding-filter.ts': FAMILIES.map((family) =>
    forwardingRules(family).script(() => '"eth0"'),
  ),
  'network/ipvs/mark-rules.ts': [true, false].map((delaysFin) =>
    markRules('marks', delaysFin).script(noElements),
  ),
  'network/local/rules.ts': FAMILIES.map(
    (family) => localRules({ name: 'local', family }, LOCAL_NETWORKS).script,
  ),
  'network/nftables/base-ruleset.ts': FAMILIES.map((family) => balancerRules('lb', family).script),
  'network/plane/base-ruleset.ts': FAMILIES.map((family) =>
    buildBaseRuleset(NAMES, family).script(noElements),
  ),
  'network/plane/firewall/port-guard.ts': [buildGuardRuleset(NAMES).script(noElements)],
  'network/policy/ruleset.ts': FAMILIES.map((family) =>
    buildPolicyRuleset(NAMES, family, POLICY).script(noElements),
  ),
  'network/uplinks/reply-plan.ts': FAMILIES.map((family) => {
    const address = family === 'ipv4' ? '192.0.2.1' : '2001:db8::1'
    const uplinks = [{ address, link: 2, mark: 0xe000_0000 }]
    return replyRules(family, { copies: [], uplinks, subnets: [address] }).script(noElements)
  }),
  'network/wireguard/rules.ts': [wireguardRules(DATA_PLANE).script],
  'runtime/bridge-task-networks.ts': [masqueradeScript('sk0', '10.32.1.1/24', ['10.32.0.0/12'])],
}

for (const [source, scripts] of Object.entries(SCRIPTS)) {
  debianTest(`the rules of ${source} load with the nft of ${SUITE}`, async (t) => {
    const root = join(await prepare('disk', 'full', SUITE), 'root')
    const libraries = join(root, 'usr/lib/x86_64-linux-gnu')
    const nft = [
      ...[join(libraries, 'ld-linux-x86-64.so.2'), '--library-path', libraries],
      join(root, 'usr/sbin/nft'),
    ]
    using folder = mkdtempDisposableSync(join(tmpdir(), 'skein-rules-'))
    const file = join(folder.path, 'rules')
    for (const script of scripts) {
      writeFileSync(file, script)
      const { status, stderr } = spawnSync('unshare', ['--net', ...nft, '--file', file])
      t.is(status, 0, String(stderr))
    }
  })
}

test('every source file that generates a table has an example here', (t) => {
  const cwd = join(ROOT, 'src')
  const sources = globSync('**/*.ts', {
    cwd,
    exclude: ['**/*.test.ts', '**/testing/**', '**/table-rules.ts'],
  })
  const generators = sources.filter((source) =>
    /(?:return|script:) (?:tableScript|buildTypedRules)\b|^table ip/m.test(
      readFileSync(join(cwd, source), 'utf8'),
    ),
  )
  t.deepEqual(generators.toSorted(), Object.keys(SCRIPTS))
})
