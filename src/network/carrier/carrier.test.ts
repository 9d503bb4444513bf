/** Tests which frames a node may send to another, and how frames are queued. */
import { setImmediate } from 'node:timers/promises'
import test from 'ava'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { ipv4Range } from '../../base/ipv4.ts'
import { toIpv6Address } from '../../store/ipv6.ts'
import { addressBytes } from '../netlink/rtnetlink/address.ts'
import type { RemoteConnection } from '../interfaces.ts'
import { buildClusterRanges, isAllowedFrame } from './packet-frame.ts'
import { IDLE_CHECK_MS, PacketQueue, RETRY_MS, QUEUED_BYTES_MAX } from './packet-queue.ts'

const PREFIX = 'fd16:4cf1:ca83::'

/** Builds a frame with the given source address. */
function buildFrame(source: string): Buffer {
  const isIpv6 = source.includes(':')
  const frame = Buffer.alloc(100)
  frame.writeUInt16BE(isIpv6 ? 0x86dd : 0x0800, 22)
  frame.set(addressBytes(source), 24 + (isIpv6 ? 8 : 12))
  return frame
}

test('a node may send from its own tasks and from external clients, but not from other nodes', (t) => {
  const ranges = ['10.32.1.0/24', '10.32.2.0/24', '10.96.0.0/24']
  const clusterRanges = buildClusterRanges({ insideRanges: ranges, ipv6Prefix: PREFIX })
  const isAllowed = (frame: Buffer): boolean =>
    isAllowedFrame(frame, ipv4Range('10.32.2.0/24'), clusterRanges)
  for (const address of ['10.32.2.0', '10.32.2.255', '10.32.3.1', '198.51.100.7', '9.9.9.9']) {
    t.true(isAllowed(buildFrame(address)), address)
  }
  for (const address of ['10.32.1.0', '10.32.1.255', '10.96.0.2']) {
    t.false(isAllowed(buildFrame(address)), address)
    t.false(isAllowed(buildFrame(toIpv6Address(PREFIX, address))), `the IPv6 address of ${address}`)
  }
  t.true(isAllowed(buildFrame(toIpv6Address(PREFIX, '10.32.2.9'))))
  t.true(isAllowed(buildFrame('2001:db8::a20:109')))
  const arp = buildFrame('10.32.2.2')
  arp.writeUInt16BE(0x0806, 22)
  t.false(isAllowed(arp), 'ARP')
  t.false(isAllowed(buildFrame('10.32.2.2').subarray(0, 40)), 'a truncated packet')
  t.false(isAllowed(Buffer.alloc(0)))
})

test('a send queue drops its oldest frames when full, and all frames while disconnected', async (t) => {
  const clock = new ManualClock()
  const written: Uint8Array[] = []
  let gate = Promise.withResolvers<void>()
  let opened = 0
  const connection: RemoteConnection = {
    source: (async function* none() {})(),
    write: async (chunk) => {
      written.push(chunk)
      await gate.promise
    },
    end: () => Promise.resolve(),
    abort: () => {},
  }
  const queue = new PacketQueue(clock, () => {
    opened += 1
    return Promise.resolve(connection)
  })
  const send = (fillByte: number, bytes: number): void => queue.send(Buffer.alloc(bytes, fillByte))
  send(1, 10)
  await setImmediate()
  t.is(written.length, 1)
  for (let fillByte = 2; fillByte < 40; fillByte += 1) send(fillByte, 32 * 1024)
  gate.resolve()
  await setImmediate()
  const delivered = Buffer.concat(written.slice(1))
  t.is(delivered.length, QUEUED_BYTES_MAX)
  t.is(delivered.at(-1), 39, 'the newest frames are kept')
  t.true(written.length < 12, 'frames are batched')

  gate = Promise.withResolvers()
  const { length } = written
  send(50, 10)
  await setImmediate()
  gate.reject(new SwarmError('UNAVAILABLE', 'the link is down'))
  await setImmediate()
  send(51, 10)
  await setImmediate()
  t.is(written.length, length + 1, 'dropped')
  await clock.advance(RETRY_MS)
  gate = Promise.withResolvers()
  send(52, 10)
  await setImmediate()
  t.is(written.at(-1)?.at(0), 52)
  t.is(opened, 2)
  queue.close()
  gate.resolve()
  send(53, 10)
  await setImmediate()
  t.is(written.at(-1)?.at(0), 52)
})

test('a send queue closes its stream when idle, and opens another for the next frame', async (t) => {
  const clock = new ManualClock()
  const events: string[] = []
  const queue = new PacketQueue(clock, async () => {
    events.push('open')
    return {
      source: (async function* none() {})(),
      write: async ([byte]) => void events.push(`write ${byte}`),
      end: () => Promise.resolve(),
      abort: () => void events.push('close'),
    }
  })
  for (const [byte, periods] of [0.9, 0.9, 0.9, 2, 2].entries()) {
    queue.send(Uint8Array.of(byte))
    await setImmediate()
    await clock.advance(periods * IDLE_CHECK_MS)
  }
  t.is(events.join(', '), 'open, write 0, write 1, write 2, write 3, close, open, write 4, close')
})
