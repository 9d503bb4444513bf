import test from 'ava'
import * as fc from 'fast-check'
import { formatIpv4, parseIpv4, parseIpv4Range, formatCidr } from '../../base/ipv4.ts'
import type { Ipv4Range } from '../../base/ipv4.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { nodeDraft, taskDraft } from '../../store/testing/fixtures.ts'
import { NodeUsage } from '../plan/node-usage.ts'
import { freeSubnets, nextAddress } from '../model/subnets.ts'

const META = { version: 1, createdVersion: 1, createdAt: '', updatedAt: '' }

function cidr(text: string): Ipv4Range {
  const parsed = parseIpv4Range(text)
  if (parsed === undefined) throw new Error(text)
  return parsed
}

function lowestFreeSubnet(...args: Parameters<typeof freeSubnets>): Ipv4Range | undefined {
  return freeSubnets(...args).next().value
}

function task(address: string, fields: Partial<Task>): Task {
  return { ...taskDraft(`task-${address}`, { address }), meta: META, ...fields }
}

test('addresses and CIDR blocks are parsed and formatted', (t) => {
  for (const text of ['0.0.0.0', '10.1.2.3', '255.255.255.255']) {
    t.is(formatIpv4(parseIpv4(text) ?? -1), text)
  }
  t.is(formatCidr(cidr('192.168.77.1/20')), '192.168.64.0/20')
  t.is(cidr('0.0.0.0/0').size, 2 ** 32)
  t.is(parseIpv4('010.001.0.09'), parseIpv4('10.1.0.9'))
  const malformed = ['1.2.3', '1.2.3.', '.1.2.3', '1..2.3', '1.2.3.4.', '1.2.3.4.5', '1.2.3.4 ', '']
  for (const text of [...malformed, '1.2.3.256', '1.2.3.0004', 'a.b.c.d', '1.2.3.-4', '1.2.3.:']) {
    t.is(parseIpv4(text), undefined, text)
  }
  for (const text of ['10.0.0.0', '10.0.0.0/33', '10.0.0.0/', 'x/8']) {
    t.is(parseIpv4Range(text), undefined, text)
  }
})

test('the lowest subnet that overlaps no other is allocated', (t) => {
  const pools = ['10.0.0.0/30', '10.1.0.0/22', '10.2.0.0/16']
  const usedRanges: Ipv4Range[] = []
  const allocated: string[] = []
  for (let round = 0; round < 6; round += 1) {
    const subnet = lowestFreeSubnet(pools, 24, usedRanges)
    if (subnet === undefined) break
    usedRanges.push(subnet)
    allocated.push(formatCidr(subnet))
  }
  t.deepEqual(allocated, [
    '10.1.0.0/24',
    '10.1.1.0/24',
    '10.1.2.0/24',
    '10.1.3.0/24',
    '10.2.0.0/24',
    '10.2.1.0/24',
  ])
  t.is(lowestFreeSubnet(['10.0.0.0/23'], 24, [cidr('10.0.0.0/16')]), undefined)
  const between = lowestFreeSubnet(['10.0.0.0/8'], 24, [cidr('10.0.0.0/25'), cidr('10.0.1.128/25')])
  t.is(between && formatCidr(between), '10.0.2.0/24')
})

test('an allocated subnet never overlaps a range in use', async (t) => {
  const block = fc
    .tuple(fc.integer({ min: 0, max: 255 }), fc.integer({ min: 22, max: 27 }))
    .map(([third, prefix]) => cidr(`10.0.${third}.0/${prefix}`))
  await fc.assert(
    fc.property(fc.array(block, { maxLength: 20 }), (usedRanges) => {
      const subnet = lowestFreeSubnet(['10.0.0.0/16'], 24, usedRanges)
      if (subnet === undefined) return true
      const overlaps = (other: Ipv4Range): boolean =>
        subnet.base < other.base + other.size && other.base < subnet.base + subnet.size
      return !usedRanges.some(overlaps)
    }),
  )
  t.pass()
})

test('addresses are allocated round-robin so that reuse is delayed', (t) => {
  const subnet = cidr('0.0.0.8/29')
  const held = new Set<number>()
  let last: number | undefined
  for (let round = 0; round < 6; round += 1) {
    last = nextAddress(subnet, { heldAddresses: held, recentAddresses: new Set() }, last)
    if (last !== undefined) held.add(last)
  }
  t.deepEqual([[...held], last], [[10, 11, 12, 13, 14], undefined])
  held.delete(11)
  held.delete(13)
  const usage = { heldAddresses: held, recentAddresses: new Set([11]) }
  t.is(nextAddress(subnet, usage, 14), 13, 'a recently used address is skipped')
  held.add(13)
  t.is(nextAddress(subnet, usage, 14), 11, 'unless it is the only free one')
  t.is(nextAddress(cidr('0.0.0.8/31'), { ...usage, heldAddresses: new Set() }), undefined)
})

test('a finished task keeps its address while its node may restart it', (t) => {
  const node = { ...nodeDraft('n1', { subnet: '10.0.0.0/29' }), meta: META }
  const failed = { state: 'failed', timestamp: '', message: '' } as const
  const usage = new NodeUsage(node)
  for (const host of [2, 3, 4]) usage.add(task(`10.0.0.${host}`, {}))
  usage.add(task('10.0.0.5', { status: failed, desiredState: 'running' }))
  usage.add(task('10.0.0.6', { status: failed, desiredState: 'shutdown' }))
  t.is(usage.freeAddress(undefined), parseIpv4('10.0.0.6'))
  usage.add(task('10.0.0.6', {}))
  t.is(usage.freeAddress(undefined), undefined)
  t.is(usage.tasks, 5)
})

test('a stopping task holds resources and host ports but does not count for spreading', (t) => {
  const node = { ...nodeDraft('n1'), meta: META }
  const usage = new NodeUsage(node)
  const spec = {
    ContainerSpec: { Image: 'web:1' },
    Resources: { Reservations: { NanoCPUs: 2e9, MemoryBytes: 5 } },
  }
  const port = { protocol: 'tcp', targetPort: 80, publishedPort: 99, publishMode: 'host' } as const
  usage.add(task('10.0.0.2', { spec, ports: [port], desiredState: 'shutdown' }))
  t.is(usage.nanoCpus, 2e9)
  t.is(usage.memoryBytes, 5)
  t.true(usage.hostPorts.has('tcp/99'))
  t.is(usage.countOf('service'), 0)
})
