/**
 * Tests the pure parts of the nftables driver: shares, Maglev tables, placements and differences.
 */
import test from 'ava'
import { array, assert as check, integer, property } from 'fast-check'
import { at } from '../../base/assert.ts'
import type { Backend, VirtualServer } from '../interfaces.ts'
import { diffPlacements, remainingFlush, type FlushTarget } from './difference.ts'
import { decodeElement, encodeElement, mapOf } from './element-codec.ts'
import { concatFields } from '../netlink/netfilter/nft-field.ts'
import { maglevTable } from '../servers/maglev.ts'
import { FIRST_DRAINING_SLOT, compileServer, frontendFamily } from './placement.ts'
import { distributeSlots, slotCounts } from './slots.ts'

function backend(index: number, overrides: Partial<Backend> = {}): Backend {
  const address = `10.32.${index >> 8}.${index & 255}`
  return {
    taskId: `task${index}`,
    nodeId: 'n',
    local: true,
    address,
    port: 80,
    weight: 1,
    ...overrides,
  }
}

function server(overrides: Partial<VirtualServer>): VirtualServer {
  const defaults = { id: 's/tcp/80', protocol: 'tcp', address: '0.0.0.0', port: 80 } as const
  return { ...defaults, backends: [], ...overrides }
}

const names = (count: number): string[] => Array.from({ length: count }, (_, i) => `task${i}`)

test('weights with a small sum get exact shares', (t) => {
  t.deepEqual(slotCounts([7, 3]), [7, 3])
  t.deepEqual(slotCounts([4, 4, 1]), [4, 4, 1])
  t.deepEqual(
    slotCounts(Array.from({ length: 10 }, () => 4)),
    Array.from({ length: 10 }, () => 1),
  )
})

test('shares are accurate to 10 %, unless the largest table is used, and every backend gets a slot', async (t) => {
  const weights = array(integer({ min: 1, max: 65_535 }), { minLength: 1, maxLength: 300 })
  await check(
    property(weights, (inputs) => {
      const counts = slotCounts(inputs)
      const size = counts.reduce((sum, count) => sum + count, 0)
      const sum = inputs.reduce((total, weight) => total + weight, 0)
      const isFair = inputs.every((weight, index) => {
        const ideal = (weight / sum) * size
        return Math.abs(at(counts, index) - ideal) <= 0.1 * ideal + 1e-9
      })
      return counts.every((count) => count >= 1) && (size === 4096 || isFair)
    }),
  )
  t.is(slotCounts([65_535, 1]).length, 2)
  t.deepEqual(slotCounts([65_535, 1]), [4095, 1])
})

test('a Maglev table does not depend on the order of the backends', (t) => {
  const inputs = names(10)
  const table = maglevTable(inputs, 251).map((index) => inputs[index])
  const reversed = inputs.toReversed()
  t.deepEqual(
    maglevTable(reversed, 251).map((index) => reversed[index]),
    table,
  )
})

test('a Maglev table has even shares, and removing a backend moves few other slots', (t) => {
  for (const [count, size] of [
    [3, 251],
    [10, 251],
    [25, 251],
    [100, 1021],
  ] as const) {
    const inputs = names(count)
    const table = maglevTable(inputs, size)
    const shares = inputs.map((_, index) => table.filter((owner) => owner === index).length)
    t.true(Math.max(...shares) - Math.min(...shares) <= 1)
    const without = inputs.toSpliced(1, 1)
    const after = maglevTable(without, size).map((index) => without[index])
    const before = table.map((index) => inputs[index])
    const kept = before.filter((name) => name !== 'task1').length
    const moved = before.filter((name, slot) => name !== 'task1' && name !== after[slot]).length
    t.log(`${count} backends, ${size} slots: ${moved} of ${kept} others moved`)
    t.true(moved / kept < 0.2, `${moved} of ${kept}`)
  }
})

test('affinity ignores weights, which differ between nodes', (t) => {
  const equal = [0, 1, 2].map((index) => backend(index, { weight: 4 }))
  const unequal = [0, 1, 2].map((index) => backend(index, { weight: index + 1 }))
  t.deepEqual(distributeSlots(equal, true), distributeSlots(unequal, true))
})

test('a port that the kernel cannot serve is left to userspace, and one without replicas refuses connections', (t) => {
  const chain = (backends: readonly Backend[]): string | undefined =>
    compileServer(server({ backends })).placement?.chain
  const loopback = backend(1, { address: '127.0.0.1' })
  const relayed = backend(2, { local: false })
  t.is(chain([]), 'refuse')
  t.is(chain([backend(0, { weight: 0 })]), 'refuse')
  t.is(chain([loopback]), undefined)
  t.is(chain([relayed]), undefined)
  t.is(chain([backend(0, { weight: 0 }), relayed]), undefined)
  t.is(chain([backend(0), relayed, loopback]), 'port_spread_1')
  t.is(chain([backend(0), backend(3, { local: false, routed: true })]), 'port_spread_2')
  t.is(compileServer(server({ address: '127.0.0.1', backends: [] })).placement, undefined)
})

test('a virtual address without usable replicas refuses connections and reports an error', (t) => {
  const vip = { protocol: 'any', address: '10.96.0.2', port: 0 } as const
  const { placement, problem } = compileServer(
    server({ ...vip, backends: [backend(0, { local: false })] }),
  )
  t.is(placement?.chain, 'refuse')
  t.regex(problem ?? '', /cannot reach any/)
  t.is(compileServer(server({ ...vip, backends: [] })).problem, undefined)
})

test('a draining backend gets a slot that is never picked, and is only dropped when it is removed', (t) => {
  const both = compileServer(server({ backends: [backend(0), backend(1)] })).placement
  const draining = compileServer(server({ backends: [backend(0), backend(1, { weight: 0 })] }))
  const previous = compileServer(server({ backends: [backend(0)] })).placement
  t.deepEqual([...(draining.placement?.slots.keys() ?? [])], [0, FIRST_DRAINING_SLOT])
  t.deepEqual(diffPlacements(both, draining.placement)?.dropped, [])
  const [dropped] = diffPlacements(draining.placement, previous)?.dropped ?? []
  t.is(dropped?.target.address, '10.32.0.1')
  t.is(diffPlacements(both, both), undefined)
})

/** Lists the backends that are dropped when `before` changes to `after`, with the reasons. */
function flushReasons(
  before: readonly Backend[],
  after: readonly Backend[],
  protocol = 'tcp',
): string {
  const [previous, other] = [before, after].map((backends) => {
    const vip = { protocol: 'any', address: '10.96.0.2', port: 0 } as const
    return compileServer(server({ ...(protocol === 'any' ? vip : {}), backends })).placement
  })
  const dropped = diffPlacements(previous, other)?.dropped ?? []
  return dropped.map(({ target, reason }) => `${target.address} ${reason}`).join(', ')
}

test('a lost backend is flushed once, and only while another backend serves', (t) => {
  const draining = backend(1, { weight: 0 })
  const lost = { ...draining, lost: true }
  t.is(flushReasons([backend(0), backend(1)], [backend(0), lost]), '10.32.0.1 lost')
  t.is(flushReasons([backend(0), draining], [backend(0), lost]), '10.32.0.1 lost')
  t.is(flushReasons([backend(0), lost], [backend(0), lost]), '')
  t.is(flushReasons([backend(0), lost], [backend(0), draining]), '')
  t.is(flushReasons([backend(0), backend(1)], [{ ...backend(0), weight: 0 }, lost]), '')
  t.is(flushReasons([{ ...backend(0), weight: 0 }, lost], [backend(0), lost]), '10.32.0.1 lost')
  t.is(flushReasons([backend(0), lost], [backend(0)]), '10.32.0.1 removed')
  t.is(flushReasons([backend(0), backend(1)], [backend(0), draining], 'any'), '10.32.0.1 draining')
  t.is(flushReasons([backend(0), backend(1)], [backend(0), lost], 'any'), '10.32.0.1 lost')
})

test('a pending flush is cancelled when its target is added back', (t) => {
  const placement = (...backends: Backend[]) => compileServer(server({ backends })).placement
  const frontend = { kind: 'port', family: 'ipv4', protocol: 'tcp', port: 80 } as const
  const dropped = (reason: FlushTarget['reason']): FlushTarget => {
    return { frontend, target: { address: '10.32.0.1', port: 80 }, reason }
  }
  const remaining = (reason: FlushTarget['reason'], ...backends: Backend[]): string | undefined =>
    remainingFlush(dropped(reason), placement(backend(0), ...backends))?.reason
  const draining = backend(1, { weight: 0 })
  for (const reason of ['removed', 'draining', 'lost'] as const) {
    t.is(remaining(reason, backend(1)), undefined)
    t.is(remaining(reason), reason)
  }
  t.is(remaining('removed', draining), undefined)
  t.is(remaining('draining', draining), 'draining')
  t.is(remaining('lost', draining), 'draining')
  t.is(remaining('lost', { ...draining, lost: true }), 'lost')
  t.is(remainingFlush(dropped('lost'), undefined)?.reason, 'lost')
})

test('replicas beyond the slot limit get no traffic and are reported', (t) => {
  const backends = Array.from({ length: 4_100 }, (_, index) => backend(index))
  const { placement, problem } = compileServer(server({ backends }))
  t.is(placement?.chain, 'port_spread_4096')
  t.is(placement?.slots.size, 4_100)
  t.regex(problem ?? '', /^4 of 4100/)
})

test('elements round-trip through the codec', (t) => {
  const frontends = [
    { kind: 'vip', address: '10.96.255.7' },
    { kind: 'vip', address: 'fd12:3456:789a::a60:2' },
    { kind: 'port', family: 'ipv4', protocol: 'sctp', port: 65_535 },
    { kind: 'port', family: 'ipv6', protocol: 'tcp', port: 1 },
    { kind: 'bound', address: '192.0.2.1', protocol: 'udp', port: 53 },
    { kind: 'bound', address: '2001:db8::1', protocol: 'udp', port: 53 },
  ] as const
  for (const frontend of frontends) {
    const port = frontend.kind === 'vip' ? 0 : 8_080
    const family = frontendFamily(frontend)
    const address = family === 'ipv4' ? '10.32.0.9' : 'fd12:3456:789a::a20:9'
    const target = { address, port }
    for (const element of [
      { type: 'server', frontend, chain: 'refuse' } as const,
      { type: 'slot', frontend, slot: FIRST_DRAINING_SLOT + 3, target } as const,
    ]) {
      const { key, data } = encodeElement(element)
      const bytes = data !== undefined && !('verdict' in data) ? concatFields(data) : undefined
      const verdict = data !== undefined && 'verdict' in data ? data : undefined
      const read = { key: concatFields(key), isIntervalEnd: false }
      const kernel = { ...read, data: bytes, verdict }
      t.deepEqual(decodeElement({ map: mapOf(element), family }, kernel), element)
    }
  }
})
