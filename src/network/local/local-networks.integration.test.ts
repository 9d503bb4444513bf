/**
 * Tests node-local networks: names and kernel behaviour. The host, an external client and
 * the containers are each a network namespace.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { text } from 'node:stream/consumers'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import type { IpFamily } from '../../base/ip-block.ts'
import { FORWARDING } from '../host-settings.ts'
import { COMPOSE_LABEL, type LocalNetwork } from './local-network.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import type { Native } from '../../host/addon.ts'
import { kernelTest } from '../netlink/testing/sandbox.ts'
import { listenInNetns, netnsHost, serverSegmentSize } from '../testing/netns-sockets.ts'
import { EXIT_NODE } from '../testing/vpn.ts'
import { NodeLocalNetworks } from './local-networks.ts'
import { LocalNames } from './names.ts'
import { purgeKernelState } from './drivers.ts'

const FRONT: LocalNetwork = {
  id: 'f'.repeat(64),
  name: 'front',
  createdAt: '2026-01-01T00:00:00Z',
  isRangeFixed: true,
  subnet: '172.18.0.0/29',
  gateway: '172.18.0.1',
  subnets: [{ subnet: '172.18.0.0/29', gateway: '172.18.0.1' }],
}

test('names resolve only on a container’s own networks, and only for known containers', (t) => {
  const bridge = { ...FRONT, id: 'b', name: 'bridge', hasNames: false }
  const endpoint = (network: string, address: string, aliases: string[] = []) => {
    const member = { network, address, aliases, prefixLength: 16, gateway: '', mac: '' }
    return { ...member, containerName: '' }
  }
  const names = new LocalNames(
    [{ ...FRONT, id: 'f', hasNames: true }, bridge],
    [
      {
        id: `${'1'.repeat(12)}22`,
        name: 'shop-db-1',
        endpoints: [endpoint('f', '1.1.1.1', ['db'])],
      },
      { id: '3'.repeat(64), name: 'shop-db-2', endpoints: [endpoint('f', '1.1.1.2', ['db'])] },
      { id: '4'.repeat(64), name: 'alone', endpoints: [endpoint('b', '2.2.2.2')] },
    ],
  )
  const resolve = (from: string, name: string): readonly string[] | undefined => {
    const caller = names.callerAt(from)
    return caller && names.lookup(caller, name)?.addresses
  }
  t.deepEqual(resolve('1.1.1.2', 'DB'), ['1.1.1.1', '1.1.1.2'])
  t.deepEqual(resolve('1.1.1.2', 'shop-db-1.front'), ['1.1.1.1'])
  t.deepEqual(resolve('1.1.1.1', '1'.repeat(12)), ['1.1.1.1'])
  t.is(resolve('1.1.1.1', 'alone'), undefined)
  t.is(resolve('2.2.2.2', 'db'), undefined)
  t.true(names.callerAt('2.2.2.2')?.outside)
  t.is(names.callerAt('9.9.9.9'), undefined)
})

test('a name resolves on the networks of the caller’s Compose project first', (t) => {
  const on = (network: string, address: string) => {
    return { network, address, prefixLength: 16, gateway: '', mac: '', containerName: '' }
  }
  const networks = ['proxy', 'shop'].map((name) => {
    return { ...FRONT, id: name, name, labels: { [COMPOSE_LABEL]: name } }
  })
  const endpoints = [on('proxy', '1.1.1.1'), on('shop', '2.2.2.1')]
  const resolveDb = (project: string | undefined): readonly string[] | undefined => {
    const names = new LocalNames(networks, [
      { id: '1', name: 'web', project, endpoints },
      { id: '2', name: 'other', hostname: 'db', endpoints: [on('proxy', '1.1.1.2')] },
      { id: '3', name: 'own', hostname: 'db', endpoints: [on('shop', '2.2.2.2')] },
    ])
    const caller = names.callerAt('1.1.1.1')
    return caller && names.lookup(caller, 'db')?.addresses
  }
  t.deepEqual(resolveDb('shop'), ['2.2.2.2'])
  t.deepEqual(resolveDb(undefined), ['1.1.1.2'])
})

kernelTest(
  'published ports are reachable from everywhere, and networks are isolated',
  async (t, sandbox) => {
    const { native, netns: host, run } = sandbox
    const client = await sandbox.addNetns()
    run(`ip link set lo up; ip link add eth0 type veth peer name eth0 netns ${client}`)
    run('ip addr add 192.0.2.1/24 dev eth0; ip link set eth0 up')
    run('ip addr add 192.0.2.2/24 dev eth0; ip link set eth0 up', client)
    run('ip route add 172.16.0.0/12 via 192.0.2.1', client)
    run(`${EXIT_NODE}; ip route add throw 192.0.2.0/24 table 52`)
    // Add a site behind the VPN, and the /1 routes that other VPNs use to override the default.
    run('ip route add 172.18.0.0/16 dev vpn table 52')
    run('ip route add 0.0.0.0/1 dev vpn; ip route add 128.0.0.0/1 dev vpn')
    const directory = mkdtempSync(join(tmpdir(), 'skein-local-'))
    const openArguments = buildOpenArguments(directory, host, native)
    const networks = await NodeLocalNetworks.open(...openArguments)
    const servers = new Map<string, ReturnType<typeof createServer>>()
    const serve = async (name: string, netns: string, port: number): Promise<void> => {
      const server = createServer((socket) => {
        socket.on('error', () => {})
        socket.end(`${name} ${socket.remoteAddress}`)
      })
      servers.set(name, server)
      await listenInNetns(server, netns, port)
    }
    const attach = async (name: string, network: string, ports: readonly number[] = []) => {
      const attached = await networks.attach({
        id: Buffer.from(name.padEnd(32, '0')).toString('hex'),
        name,
        endpoints: [{ network: networks.find(network)?.id ?? '', aliases: [] }],
        ports: ports.map((containerPort) => {
          return { containerPort, protocol: 'tcp', hostAddress: '', hostPort: 0 } as const
        }),
      })
      await serve(name, attached.namespace, 80)
      const [endpoint] = attached.endpoints
      return {
        ...attached,
        address: endpoint?.address ?? '',
        port: attached.ports[0]?.hostPort ?? 0,
      }
    }
    try {
      await networks.create({ name: 'front' })
      await networks.create({ name: 'vault', isInternal: true })
      t.is(networks.find('front')?.subnet, '172.19.0.0/16')
      const web = await attach('web', 'front', [80])
      const neighbour = await attach('beside', 'front')
      const other = await attach('other', 'bridge')
      const inner = await attach('inner', 'vault')
      await serve('client', client, 9000)
      const request = async (from: string, address: string, port: number): Promise<string> => {
        try {
          return await text(await netnsHost(from, '0.0.0.0').connect(port, address))
        } catch {
          return 'refused'
        }
      }
      const hostPort = web.port
      t.is(await request(client, '192.0.2.1', hostPort), 'web 192.0.2.2')
      t.is(await request(host, '192.0.2.1', hostPort), 'web 192.0.2.1')
      t.is(await request(other.namespace, '192.0.2.1', hostPort), `web ${other.address}`)
      t.regex(await request(neighbour.namespace, '192.0.2.1', hostPort), /^web 172\./)
      t.regex(await request(web.namespace, '192.0.2.1', hostPort), /^web 172\./)
      t.is(await request(neighbour.namespace, web.address, 80), `web ${neighbour.address}`)
      t.is(await request(neighbour.namespace, '192.0.2.2', 9000), 'client 192.0.2.1')
      t.is(await request(client, web.address, 80), 'refused')
      t.is(await request(other.namespace, web.address, 80), 'refused')
      t.is(await request(other.namespace, inner.address, 80), 'refused')
      t.is(await request(inner.namespace, '192.0.2.2', 9000), 'refused')

      const vault = networks.find('vault')?.id ?? ''
      await t.throwsAsync(networks.remove(vault), { message: /vault has active endpoints: inner/ })
      const id = Buffer.from('inner'.padEnd(32, '0')).toString('hex')
      const joined = await networks.connect(id, { network: networks.find('front')?.id ?? '' })
      t.is(await request(neighbour.namespace, joined.address, 80), `inner ${neighbour.address}`)
      t.is(await request(inner.namespace, '192.0.2.2', 9000), 'client 192.0.2.1')
      await networks.disconnect(id, vault)
      await networks.remove(vault)
      t.is(networks.find('vault'), undefined)
    } finally {
      for (const server of servers.values()) server.close()
      await networks.close()
      await purgeKernelState(...openArguments)
      rmSync(directory, { recursive: true })
    }
    t.notRegex(run('ip link; nft list ruleset; ip rule'), /skn|skc|skein|proto 83|fwmark/)
  },
)

kernelTest('IPv6, several subnets and driver options take effect', async (t, sandbox) => {
  const { native, netns: host, run } = sandbox
  const client = await sandbox.addNetns()
  run(`ip link set lo up; ip link add eth0 type veth peer name eth0 netns ${client}`)
  const configure = (last: number): string =>
    `ip addr add 192.0.2.${last}/24 dev eth0; ip addr add 2001:db8::${last}/64 dev eth0 nodad
     ip addr add fe80::${last}/64 dev eth0 nodad; ip link set eth0 up`
  run(`${configure(1)}; ip addr add 192.0.2.7/24 dev eth0`)
  run(`${configure(2)}; ip route add default via 192.0.2.1`, client)
  run('ip -6 route add default via 2001:db8::1', client)
  const directory = mkdtempSync(join(tmpdir(), 'skein-local-'))
  const openArguments = buildOpenArguments(directory, host, native)
  {
    await using cleanup = new AsyncDisposableStack()
    cleanup.defer(() => rmSync(directory, { recursive: true }))
    cleanup.defer(() => purgeKernelState(...openArguments))
    const networks = cleanup.use(await NodeLocalNetworks.open(...openArguments))
    const serve = (netns: string): Promise<void> => {
      const server = createServer((socket) => {
        socket.on('error', () => {}).end(socket.remoteAddress?.replace('::ffff:', '') ?? '')
      })
      cleanup.defer(() => void server.close())
      return listenInNetns(server, netns, 80, '::')
    }
    let count = 0
    const attach = async (network: LocalNetwork, hostPorts: readonly number[] = []) => {
      count += 1
      const port = { containerPort: 80, protocol: 'tcp', hostAddress: '' } as const
      const { namespace } = await networks.attach({
        id: String(count).repeat(64),
        name: `container${count}`,
        endpoints: [{ network: network.id }],
        ports: hostPorts.map((hostPort) => ({ ...port, hostPort })),
      })
      await serve(namespace)
      return namespace
    }
    /** Returns the client address that the server sees. */
    const request = async (from: string, address: string, port = 80): Promise<string> => {
      try {
        return await text(
          await netnsHost(from, address.includes(':') ? '::' : '0.0.0.0').connect(port, address),
        )
      } catch {
        return 'refused'
      }
    }
    const create = (
      name: string,
      subnets: readonly string[],
      rest: object,
    ): Promise<LocalNetwork> =>
      networks.create({ name, subnets: subnets.map((subnet) => ({ subnet })), ...rest })
    await serve(client)

    const dual = await create('dual', ['10.1.0.0/24', 'fd00:1::/64'], {
      hasIpv6: true,
      options: { 'com.docker.network.host_ipv4': '192.0.2.7' },
    })
    const web = await attach(dual, [28_080])
    t.is(await request(client, '2001:db8::1', 28_080), '2001:db8::2')
    t.is(await request(client, 'fd00:1::2'), 'refused')
    t.is(await request(web, '2001:db8::2'), '2001:db8::1')
    t.is(await request(web, '192.0.2.2'), '192.0.2.7')

    const split = await create('split', ['10.2.0.0/30', '10.3.0.0/30'], { isInternal: true })
    const [first] = [await attach(split), await attach(split)]
    t.is(await request(first, '10.3.0.2'), '10.2.0.2')

    const options = {
      'com.docker.network.bridge.enable_ip_masquerade': 'false',
      'com.docker.network.bridge.gateway_mode_ipv4': 'nat-unprotected',
    }
    const routed = await attach(await create('routed', ['10.4.0.0/24'], { options }))
    t.is(await request(routed, '192.0.2.2'), '10.4.0.2')
    t.is(await request(client, '10.4.0.2'), '192.0.2.2')
    t.is(await request(routed, '10.1.0.2'), 'refused')
    // The resolvers run in this process, which is outside the sandbox that has their addresses.
    const unserved = ['10.1.0.1', '10.2.0.1', '10.4.0.1'].map(
      (address) => `container names do not resolve: cannot listen on ${address}:305`,
    )
    t.deepEqual(networks.problems().toSorted(), unserved)
  }
  t.notRegex(run('ip link; nft list ruleset; ip rule; ip -6 rule'), /skn|skc|skein|proto 83|fwmark/)
})

kernelTest('TCP fits an uplink that has come up after the container', async (t, sandbox) => {
  const { native, netns: host, run } = sandbox
  const directory = mkdtempSync(join(tmpdir(), 'skein-local-'))
  t.teardown(() => rmSync(directory, { recursive: true, force: true }))
  const networks = await NodeLocalNetworks.open(...buildOpenArguments(directory, host, native))
  const id = 'a'.repeat(64)
  try {
    const endpoints = [{ network: networks.find('bridge')?.id ?? '', aliases: [] }]
    const { namespace } = await networks.attach({ id, name: 'early', endpoints, ports: [] })
    const server = await sandbox.addNetns()
    run(`ip link add eth0 type veth peer name eth0 netns ${server}`)
    run('ip addr add 192.0.2.1/24 dev eth0; ip link set eth0 mtu 1300 up')
    run('ip addr add 192.0.2.2/24 dev eth0; ip link set eth0 up', server)
    t.true((await serverSegmentSize(namespace, server, '192.0.2.2')) <= 1260)
  } finally {
    await networks.close()
    await purgeKernelState(...buildOpenArguments(directory, host, native))
  }
})

function buildOpenArguments(
  directory: string,
  netns: string,
  native: Native,
): Parameters<typeof NodeLocalNetworks.open> {
  const enableForwarding = async (family: IpFamily): Promise<boolean> => {
    await native.writeFile(netns, `/proc/sys/${FORWARDING[family]}`, Buffer.from('1'))
    return false
  }
  const components = {
    clock: systemClock,
    random: seededRandom(5),
    log: silentLogger,
    native: { type: 'loaded', native },
    enableForwarding,
    swarmRanges: () => ['172.18.0.0/16'],
  } as const
  return [components, { dataDirectory: directory, netns, directory: join(directory, 'netns') }]
}
