/**
 * Property tests for the codecs: arbitrary bytes only cause typed errors, and values round-trip.
 */
import { isIPv6 } from 'node:net'
import test from 'ava'
import * as fc from 'fast-check'
import { addressBytes, addressText, macBytes, macText, parsePrefix } from './rtnetlink/address.ts'
import { decodeConnection } from './netfilter/conntrack.ts'
import { decodeFamily } from './generic/generic.ts'
import { decodeDestination, decodeService, decodeTimeouts } from './generic/ipvs-reply.ts'
import { newService, type ServiceKey } from './generic/ipvs.ts'
import { decodeLink } from './rtnetlink/link-reply.ts'
import { MessageWriter } from './message-writer.ts'
import { readMessages, readOutcome, type NetlinkMessage } from './message.ts'
import { decodeForwardingEntry, decodeNeighbour } from './rtnetlink/neighbour.ts'
import { NetlinkError } from './netlink-error.ts'
import { decodeElements } from './netfilter/nft-element.ts'
import { decodeTableName } from './netfilter/nftables.ts'
import { decodeAddress, decodeRoute } from './rtnetlink/route.ts'
import { decodeRule } from './rtnetlink/rule.ts'
import { decodeConnection as decodeOwner, decodeOpenSocket } from './sock-diag.ts'
import { recordings, first, roundTrip, IPVS, WEB, DNS6, PLAIN_OPTIONS } from './testing/recorded.ts'

const decoders: readonly ((message: NetlinkMessage) => unknown)[] = [
  decodeService,
  decodeDestination,
  decodeTimeouts,
  decodeFamily,
  decodeLink,
  decodeAddress,
  decodeRoute,
  decodeRule,
  decodeNeighbour,
  decodeForwardingEntry,
  decodeElements,
  decodeTableName,
  decodeConnection,
  decodeOpenSocket,
  decodeOwner,
  readOutcome,
]

/** Runs a decoder and returns whether it succeeded or failed with a typed error. */
function throwsOnlyTypedErrors(decode: () => unknown): boolean {
  try {
    decode()
    return true
  } catch (error) {
    return error instanceof NetlinkError && error.errno === 'EBADMSG'
  }
}

test('random bytes only cause typed errors', async (t) => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 200 }), fc.nat(0xffff), (bytes, flags) => {
      if (!throwsOnlyTypedErrors(() => readMessages(bytes))) return false
      const payload = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
      const message = { type: 2, flags, sequence: 1, portId: 0, payload }
      return decoders.every((decode) => throwsOnlyTypedErrors(() => decode(message)))
    }),
    { numRuns: 3000 },
  )
  t.pass()
})

test('corrupted recordings only cause typed errors', async (t) => {
  const all = [...recordings.values()]
  await fc.assert(
    fc.property(
      fc.nat(all.length - 1),
      fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 8 }),
      fc.nat(),
      (index, changes, truncation) => {
        const bytes = Uint8Array.from(all[index] ?? [])
        for (const [offset, value] of changes) bytes[offset % bytes.length] = value
        const part = bytes.subarray(
          0,
          truncation % 7 === 0 ? truncation % bytes.length : bytes.length,
        )
        return throwsOnlyTypedErrors(() => {
          for (const message of readMessages(part)) {
            if (!decoders.every((decode) => throwsOnlyTypedErrors(() => decode(message))))
              throw new Error('escaped')
          }
        })
      },
    ),
    { numRuns: 3000 },
  )
  t.pass()
})

const ipv4 = fc.ipV4()
const ipv6 = fc.ipV6()
const port = fc.integer({ min: 1, max: 65_535 })
const u32 = fc.nat(0xffff_ffff)

test('services and destinations round-trip', async (t) => {
  const key: fc.Arbitrary<ServiceKey> = fc.oneof(
    fc.record({
      type: fc.constant('address' as const),
      protocol: fc.constantFrom('tcp' as const, 'udp' as const, 'sctp' as const),
      address: fc.oneof(ipv4, ipv6.map(canonical)),
      port,
    }),
    fc.record({
      type: fc.constant('mark' as const),
      mark: fc.integer({ min: 1, max: 0xffff_ffff }),
      family: fc.constantFrom('ipv4' as const, 'ipv6' as const),
    }),
  )
  const options = fc.record({
    scheduler: fc.constantFrom('rr', 'wrr', 'lc', 'wlc', 'mh', 'lblcr'),
    onePacket: fc.boolean(),
    schedulerFallback: fc.boolean(),
    schedulerPort: fc.boolean(),
  })
  const bits = fc.integer({ min: 1, max: 32 })
  await fc.assert(
    fc.property(key, options, fc.option(bits), u32, (service, plain, prefixBits, seconds) => {
      const timeoutSeconds = (seconds >>> 1) + 1 > 0x7fff_ffff ? 1 : (seconds >>> 1) + 1
      const expected =
        prefixBits === null ? plain : { ...plain, persistence: { timeoutSeconds, prefixBits } }
      const decoded = decodeService(
        roundTrip(newService(IPVS, { key: service, options: expected })),
      )
      t.deepEqual(
        { key: decoded.key, options: decoded.options },
        { key: service, options: expected },
      )
    }),
  )
})

test('addresses round-trip and are formatted canonically', async (t) => {
  await fc.assert(
    fc.property(ipv6, (text) => {
      const decoded = addressText(10, addressBytes(text))
      t.true(isIPv6(decoded))
      t.is(decoded, canonical(text))
      t.deepEqual(addressBytes(decoded), addressBytes(text))
    }),
    { numRuns: 1000 },
  )
  await fc.assert(
    fc.property(ipv4, (text) => {
      t.is(addressText(2, addressBytes(text)), text)
    }),
  )
  await fc.assert(
    fc.property(fc.uint8Array({ minLength: 6, maxLength: 6 }), (bytes) => {
      t.deepEqual(macBytes(macText(bytes)), bytes)
    }),
  )
  t.is(addressText(10, addressBytes('::ffff:10.0.0.1')), '::ffff:a00:1')
  t.is(addressText(10, addressBytes('::10.0.0.1')), '::a00:1')
  t.is(addressText(10, addressBytes('fe80::1%br-1.5')), 'fe80::1')
  for (const invalid of ['', '1.2.3', '1::2::3', 'host']) t.throws(() => addressBytes(invalid))
  for (const invalid of ['10.0.0.0/33', '10.0.0.0/', '10.0.0.0/8/8', 'fd00::/129', '1/2']) {
    t.like(
      t.throws(() => parsePrefix(invalid)),
      { code: 'INVALID_ARGUMENT' },
    )
  }
  t.throws(() => macBytes('02:00:00:00:00'))
})

/** Returns the canonical form according to an independent implementation. */
function canonical(text: string): string {
  return new URL(`http://[${text}]/`).hostname.slice(1, -1)
}

test('a batch larger than the initial buffer round-trips', (t) => {
  const writer = new MessageWriter()
  const count = 5000
  for (let index = 0; index < count; index += 1) {
    const address = `10.${(index >> 8) & 255}.${index & 255}.1`
    writer.message(
      newService(IPVS, { key: { ...WEB, address }, options: PLAIN_OPTIONS }),
      index + 1,
    )
  }
  const messages = readMessages(writer.bytes)
  t.is(messages.length, count)
  t.deepEqual(
    messages.map((message) => message.sequence),
    Array.from({ length: count }, (_, index) => index + 1),
  )
  for (const [index, message] of messages.entries()) {
    const { key } = decodeService(message)
    if (key.type !== 'address' || key.address !== `10.${(index >> 8) & 255}.${index & 255}.1`) {
      t.fail(`message ${index} has the wrong address`)
    }
  }
  writer.clear()
  writer.message(newService(IPVS, { key: DNS6, options: PLAIN_OPTIONS }), 1)
  t.deepEqual(decodeService(first(readMessages(writer.bytes))).key, DNS6)
})
