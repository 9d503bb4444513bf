/** Compares the nftables driver's kernel state with a model, and measures its speed. */
import { monitorEventLoopDelay, performance } from 'node:perf_hooks'
import { at } from '../../base/assert.ts'
import { systemClock } from '../../base/clock.ts'
import { seededRandom, type Random } from '../../base/random.ts'
import { TEST_SEED } from '../../base/testing/seed.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { loadedNative } from '../netlink/testing/sandbox.ts'
import type { Backend, VirtualServer } from '../interfaces.ts'
import { NODE_ADDRESS, NODE_ADDRESS_6, makeKernelTopology } from '../testing/kernel-topology.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import type { NftablesBalancer } from './balancer.ts'
import { KernelTable, type ReadPlacement } from './kernel-table.ts'
import { FIRST_DRAINING_SLOT, compileServer, formatTarget, type Placement } from './placement.ts'
import {
  TABLE,
  fakeBackend,
  kernelTest,
  openDriver,
  sharedTopology,
} from './testing/kernel-fixture.ts'

const topology = sharedTopology()
const open = (target = topology()): Promise<NftablesBalancer> => openDriver(target)

function manyServers(round: number): VirtualServer[] {
  return Array.from({ length: 1_000 }, (_, service) => ({
    id: `service${service}/net`,
    protocol: 'any',
    address: `10.96.${service >> 8}.${service & 255}`,
    port: 0,
    backends: Array.from({ length: 10 }, (__, index) => ({
      ...fakeBackend(0),
      taskId: `${service}.${index}`,
      address: `10.32.${index}.${(service + round) % 250}`,
    })),
  }))
}

kernelTest(
  '1,000 services with ten replicas each are programmed and updated incrementally',
  async (t) => {
    const balancer = await open()
    t.teardown(() => balancer.remove())
    for (let round = 0; round < 3; round += 1) {
      const desired = manyServers(round)
      const lag = monitorEventLoopDelay({ resolution: 1 })
      await new Promise((resolve) => {
        setTimeout(resolve, 20)
      })
      lag.enable()
      const startMs = performance.now()
      t.deepEqual(await balancer.apply(desired), [])
      const allMs = performance.now() - startMs
      lag.disable()
      const server = at(desired, 500)
      const added = desired.with(500, { ...server, backends: [...server.backends, fakeBackend(1)] })
      const addMs = await timed(() => balancer.apply(added))
      const dropMs = await timed(() => balancer.apply(desired))
      t.log(
        `${round === 0 ? 'new' : 'all changed'}: ${allMs.toFixed(0)} ms, lag ${(lag.max / 1e6).toFixed(1)} ms;` +
          ` one added ${addMs.toFixed(1)} ms, one dropped ${dropMs.toFixed(1)} ms`,
      )
      t.is(await balancer.verify(), 0)
    }
  },
)

async function timed(action: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now()
  await action()
  return performance.now() - startMs
}

/**
 * Computes the fair slot distribution independently of the driver. Returns undefined if the server
 * is left to userspace.
 */
function expectedPlacement(server: VirtualServer): string | undefined {
  const usable = server.backends.filter(({ local, routed }) => local || routed === true)
  const active = usable.filter(({ weight }) => weight > 0)
  const isVip = server.protocol === 'any'
  const others = server.backends.length - usable.length
  if (!isVip && usable.length === 0 && others > 0) return undefined
  if (!isVip && active.length === 0 && server.backends.some(({ weight }) => weight > 0)) {
    return undefined
  }
  const text = (backends: readonly Backend[]): string =>
    backends
      .map(({ address, port, weight }) => `${address}:${port}×${weight}`)
      .toSorted()
      .join(' ')
  const draining = usable.filter(({ weight }) => weight === 0)
  return `${active.length === 0 ? 'refuse' : 'pick'} ${text(active)} | ${text(draining)}`
}

/** Formats a kernel placement like the model, with each backend's slots as a share of the total. */
function formatPlacement({ chain = 'none', slots }: Placement, weightSum: number): string {
  const counts = new Map<string, number>()
  const draining: string[] = []
  for (const [slot, target] of slots) {
    if (slot >= FIRST_DRAINING_SLOT) draining.push(`${formatTarget(target)}×0`)
    else counts.set(formatTarget(target), (counts.get(formatTarget(target)) ?? 0) + 1)
  }
  const size = [...counts.values()].reduce((sum, count) => sum + count, 0)
  const shares = [...counts].map(
    ([target, count]) => `${target}×${Math.round((count / size) * weightSum)}`,
  )
  const verb = chain === 'refuse' ? 'refuse' : chain.endsWith(`spread_${size}`) ? 'pick' : chain
  return `${verb} ${shares.toSorted().join(' ')} | ${draining.toSorted().join(' ')}`
}

function randomServers(random: Random): VirtualServer[] {
  const servers: VirtualServer[] = []
  for (let index = 0; index < 6; index += 1) {
    if (random.integer(4) === 0) continue
    const protocol = at(['tcp', 'udp', 'sctp', 'any'] as const, (index + random.integer(2)) % 4)
    const isVip = protocol === 'any'
    const isIpv6 = random.integer(2) === 0
    const own = isIpv6 ? ['::', NODE_ADDRESS_6] : ['0.0.0.0', NODE_ADDRESS]
    const virtual = isIpv6 ? `fd96::1:${index}` : `10.96.1.${index}`
    const address = isVip ? virtual : at(own, random.integer(2))
    const backends = Array.from({ length: 5 }, (_, task): Backend => {
      const { address: ipv4, ...other } = fakeBackend(task)
      const taskAddress = isIpv6 ? `fd32:${1 + (task % 2)}::${20 + task}` : ipv4
      const overrides = { port: isVip ? 0 : 80, weight: random.integer(4) }
      return { ...other, ...overrides, address: taskAddress, local: random.integer(5) > 0 }
    }).filter(() => random.integer(3) > 0)
    servers.push({ id: `s${index}`, protocol, address, port: isVip ? 0 : 9_000 + index, backends })
  }
  return servers
}

/** A generous timeout: the test takes half a minute on an idle machine. */
const LONG_TEST_MS = 600_000

kernelTest('the kernel matches the model after each of 1,000 random updates', async (t) => {
  t.timeout(LONG_TEST_MS)
  t.log(`seed ${TEST_SEED}`)
  const random = seededRandom(TEST_SEED)
  // Use a separate topology, because every step would read the connections that other tests leave
  // behind.
  const own = await makeKernelTopology(loadedNative(), 0)
  t.teardown(() => own.remove())
  const { netns } = own
  const balancer = await open(own)
  t.teardown(() => balancer.close())
  await using socket = await NetlinkSocket.open(loadedNative(), { protocol: 'netfilter', netns })
  const target = { socket, netns, slices: new TimeSlices(systemClock) }
  const tables = (['ipv4', 'ipv6'] as const).map(
    (family) => new KernelTable(target, { table: TABLE, family }),
  )
  // A family's table is created for its first server and then kept.
  const first = { protocol: 'tcp', port: 9_000, backends: [] } as const
  await balancer.apply(['0.0.0.0', '::'].map((address) => ({ ...first, id: address, address })))
  for (let step = 0; step < 1_000; step += 1) {
    const desired = randomServers(random)
    await balancer.apply(desired)
    const kernel = new Map<string, ReadPlacement>()
    for (const table of tables) await table.readInto(kernel)
    const model: string[] = []
    const actual: string[] = []
    for (const server of desired) {
      const text = expectedPlacement(server)
      if (text === undefined) continue
      model.push(text)
      const weights = server.backends.filter((backend) => backend.local)
      const sum = weights.reduce((total, { weight }) => total + weight, 0)
      const { owner } = compileServer(server)
      const placement = kernel.get(owner)
      actual.push(placement === undefined ? `no ${owner}` : formatPlacement(placement, sum))
    }
    if (kernel.size !== model.length || actual.join('\n') !== model.join('\n')) {
      t.log(`step ${step}`)
      t.deepEqual(actual, model)
      t.is(kernel.size, model.length)
      return
    }
  }
  t.pass()
})
