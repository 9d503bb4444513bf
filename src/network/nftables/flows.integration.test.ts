/**
 * Tests which tracked connections the nftables driver flushes when a backend stops accepting new
 * ones. Runs against this machine's kernel in temporary namespaces, and requires root and the built
 * addon.
 */
import { spawnSync } from 'node:child_process'
import { at } from '../../base/assert.ts'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { testUnless } from '../../base/testing/needs.ts'
import {
  TestBackend,
  TestClient,
  requestOnce,
  datagramClient,
  pause,
} from '../testing/conformance-peers.ts'
import { decodeConnection, dumpConnections, isAnswered } from '../netlink/netfilter/conntrack.ts'
import type { Native } from '../../host/addon.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { missingKernelSupport, loadedNative } from '../netlink/testing/sandbox.ts'
import type { Backend, VirtualServer } from '../interfaces.ts'
import { makeKernelTopology, type KernelTopology } from '../testing/kernel-topology.ts'
import { NftablesBalancer } from './balancer.ts'

const TABLE = 'skein_87654321_lb'
const VIP = '10.96.0.10'
const UDP_PORT = 5_353
const CLIENT_PORT = 40_000
/** Under a second, so that the first packet is not retransmitted. */
const CONNECT_TIMEOUT_MS = 500

const kernelTest = testUnless(missingKernelSupport).serial

/** A node with its own driver, and helpers for the flows to its virtual address. */
class Fixture implements AsyncDisposable {
  readonly native: Native
  readonly topology: KernelTopology
  /** `living` is a replica that serves on any port. `silent` is a replica whose host is down. */
  readonly living: TestBackend
  readonly silent: Backend
  balancer: NftablesBalancer

  private constructor(
    native: Native,
    parts: {
      readonly topology: KernelTopology
      readonly living: TestBackend
      readonly balancer: NftablesBalancer
    },
  ) {
    this.native = native
    this.topology = parts.topology
    this.living = parts.living
    this.balancer = parts.balancer
    const { silentAddress: address = '' } = this.topology
    this.silent = { ...this.living.backend(), taskId: 'silent', address, port: 0 }
  }

  static async create(): Promise<Fixture> {
    const native = loadedNative()
    const topology = await makeKernelTopology(native, 1)
    const living = await TestBackend.start('living', undefined, at(topology.backends, 0))
    return new Fixture(native, { topology, living, balancer: await open(native, topology) })
  }

  /** Replaces the driver with a new one, as a daemon restart does. */
  async restart(): Promise<void> {
    await this.balancer.close()
    this.balancer = await open(this.native, this.topology)
  }

  apply(...backends: readonly Backend[]): Promise<unknown> {
    const server = { id: 'service/net', protocol: 'any', address: VIP, port: 0 } as const
    return this.balancer.apply([{ ...server, backends } satisfies VirtualServer])
  }

  /** The live replica as a backend. */
  get other(): Backend {
    return { ...this.living.backend(), port: 0 }
  }

  get clients(): KernelTopology['clients'] {
    return { ...this.topology.clients, dialAddress: VIP }
  }

  /** Lists the protocols of the tracked connections to an address. Answered ones end in `!`. */
  async flowsTo(address: string): Promise<string[]> {
    const options = { protocol: 'netfilter', netns: this.topology.netns } as const
    await using socket = await NetlinkSocket.open(this.native, options)
    const messages = await socket.dump(dumpConnections({ family: 'ipv4', replySource: address }))
    return messages
      .map((message) => decodeConnection(message))
      .filter(({ original }) => original.destination === VIP)
      .map(
        (connection) =>
          `${connection.protocol === 6 ? 'tcp' : 'udp'}${isAnswered(connection) ? '!' : ''}`,
      )
      .toSorted()
  }

  /** Starts a connection to the virtual address that its replica never answers. */
  async begin(): Promise<{ readonly answer: Promise<string> }> {
    const answer = requestOnce(this.living.port, this.clients)
    // Avoid an unhandled rejection. The caller that awaits the promise still sees the error.
    answer.catch(() => {})
    while (!(await this.flowsTo(this.silent.address)).includes('tcp')) await pause(10)
    return { answer }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.living.stop()
    await this.balancer.close()
    await this.topology.remove()
  }
}

/** Whether a client can connect to the virtual address from a fixed source port. */
function canConnect(fixture: Fixture): boolean {
  const options = { host: VIP, port: fixture.living.port, localPort: CLIENT_PORT }
  const script = `
    const socket = require('node:net').connect(${JSON.stringify(options)})
    // Let a process that was starved of CPU handle pending events before it gives up.
    socket.setTimeout(${CONNECT_TIMEOUT_MS}, () => setTimeout(() => process.exit(1), 20))
    socket.once('connect', () => process.exit(0))`
  const args = [`--net=${fixture.topology.clientNetns}`, process.execPath, '-e', script]
  return spawnSync('nsenter', args).status === 0
}

function open(native: Native, { netns }: KernelTopology): Promise<NftablesBalancer> {
  const components = { native, clock: systemClock, log: silentLogger }
  return NftablesBalancer.open(components, { table: TABLE, netns })
}

kernelTest(
  'unanswered connections survive draining but are flushed when the replica is lost',
  async (t) => {
    await using fixture = await Fixture.create()
    const { silent, other } = fixture
    await fixture.apply(silent)
    const { answer } = await fixture.begin()
    const datagrams = await datagramClient(UDP_PORT, fixture.clients)
    t.teardown(() => datagrams.close())
    datagrams.send('x')
    await pause(50)
    t.deepEqual(await fixture.flowsTo(silent.address), ['tcp', 'udp'])
    await fixture.apply({ ...silent, weight: 0 }, other)
    t.deepEqual(await fixture.flowsTo(silent.address), ['tcp'], 'UDP flows are flushed immediately')
    await fixture.apply({ ...silent, weight: 0, lost: true }, other)
    t.deepEqual(await fixture.flowsTo(silent.address), [])
    t.is(await answer, 'living', 'the retransmission reaches the live replica')
  },
)

kernelTest(
  'a lost replica keeps its answered connections, or all of them if no other replica is serving',
  async (t) => {
    await using fixture = await Fixture.create()
    const { silent, other } = fixture
    await fixture.apply(other)
    const from = fixture.clients
    const established = await TestClient.open(fixture.living.port, { from })
    t.teardown(() => established.socket.destroy())
    t.is(await established.request(), 'living')
    await fixture.apply({ ...other, weight: 0 }, silent)
    await fixture.begin()
    const lost = { weight: 0, lost: true }
    await fixture.apply({ ...silent, ...lost }, { ...other, ...lost })
    t.deepEqual(
      await fixture.flowsTo(silent.address),
      ['tcp'],
      'there is no other replica to move to',
    )
    const third = { ...other, taskId: 'third', address: '10.32.0.67' }
    await fixture.apply({ ...silent, ...lost }, { ...other, ...lost }, third)
    t.deepEqual(await fixture.flowsTo(silent.address), [])
    t.deepEqual(await fixture.flowsTo(other.address), ['tcp!'])
    t.is(await established.request(), 'living')
  },
)

kernelTest(
  'a restarted daemon flushes connections to newly lost replicas and needs no repairs',
  async (t) => {
    await using fixture = await Fixture.create()
    const { silent, other } = fixture
    await fixture.apply(silent)
    const { answer } = await fixture.begin()
    await fixture.apply({ ...silent, weight: 0 }, other)
    await fixture.restart()
    await fixture.apply({ ...silent, weight: 0, lost: true }, other)
    t.deepEqual(await fixture.flowsTo(silent.address), [])
    t.is(await answer, 'living')
    t.is(await fixture.balancer.verify(), 0)
  },
)

kernelTest('a reused client port does not lead to a lost replica', async (t) => {
  await using fixture = await Fixture.create()
  const { silent, other } = fixture
  await fixture.apply(silent)
  t.false(canConnect(fixture))
  await fixture.apply({ ...silent, weight: 0 }, other)
  t.false(canConnect(fixture), 'conntrack still has the entry for this port')
  await fixture.apply({ ...silent, weight: 0, lost: true }, other)
  t.true(canConnect(fixture))
})
