/**
 * Messages recorded from ipvsadm, iproute2 and nft, and the kernel's replies to them. Each line of
 * `fixtures/recorded.jsonl` holds one request or reply and the command that produced it.
 */
import { readFileSync } from 'node:fs'
import type { ServiceKey, ServiceOptions } from '../generic/ipvs.ts'
import { MessageWriter, type NetlinkRequest } from '../message-writer.ts'
import { readMessages, type NetlinkMessage } from '../message.ts'

interface Recording {
  readonly name: string
  readonly command: string
  readonly hex: string
}

/** The recorded bytes by name. */
export const recordings = new Map(
  readFileSync(new URL('../fixtures/recorded.jsonl', import.meta.url), 'utf8')
    .trimEnd()
    .split('\n')
    .map((line) => JSON.parse(line) as Recording)
    .map((each) => [each.name, Uint8Array.from(Buffer.from(each.hex, 'hex'))] as const),
)

/** Returns the messages of the named recording. */
export function recordedMessages(name: string): NetlinkMessage[] {
  const bytes = recordings.get(name)
  if (bytes === undefined) throw new Error(`no recording ${name}`)
  return readMessages(bytes)
}

/** Returns the first message, or throws if there is none. */
export function first(messages: readonly NetlinkMessage[]): NetlinkMessage {
  const [message] = messages
  if (message === undefined) throw new Error('no message')
  return message
}

/** Encodes a request and parses it back into a message. */
export function roundTrip(request: NetlinkRequest): NetlinkMessage {
  const writer = new MessageWriter()
  writer.message(request, 7)
  return first(readMessages(writer.bytes))
}

/** The IPVS family ID on the machine where the messages were recorded. */
export const IPVS = 0x1c
/** An IPv4 virtual service. */
export const WEB = {
  type: 'address',
  protocol: 'tcp',
  address: '10.96.0.1',
  port: 80,
} as const satisfies ServiceKey
/** An IPv6 virtual service. */
export const DNS6 = {
  type: 'address',
  protocol: 'udp',
  address: 'fd00::1',
  port: 53,
} as const satisfies ServiceKey
/** Service options with all optional features off. */
export const PLAIN_OPTIONS: ServiceOptions = {
  scheduler: 'wrr',
  onePacket: false,
  schedulerFallback: false,
  schedulerPort: false,
}
