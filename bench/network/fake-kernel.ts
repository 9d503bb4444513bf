/**
 * A fake kernel for machines without IPVS. It copies each request, as the addon does, and
 * acknowledges it on a later turn of the event loop. This measures the driver's own cost to the
 * event loop, but not the kernel's work.
 */
import { setImmediate } from 'node:timers/promises'
import { genericHeader } from '../../src/network/netlink/generic/generic.ts'
import { MessageWriter } from '../../src/network/netlink/message-writer.ts'
import {
  HEADER_BYTES,
  NLMSG_DONE,
  NLMSG_ERROR,
  NLM_F_DUMP,
} from '../../src/network/netlink/message.ts'
import type { Native, NativeSocket } from '../../src/host/addon.ts'

const CONTROLLER = 16
const FAMILY_ID = { attribute: 1, value: 33 }
const FAMILY_NAME = { attribute: 2, value: 'IPVS' }

/** Returns a fake of the native addon. */
export function fakeKernel(): Native {
  return {
    open: () => Promise.resolve({} as NativeSocket),
    close: () => {},
    subscribe: () => {},
    openTap: () => Promise.reject(new Error('not supported by the fake kernel')),
    openPing: () => Promise.reject(new Error('not supported by the fake kernel')),
    receive: () => {},
    send: () => 0,
    readFile: () => Promise.resolve(new TextEncoder().encode('1\n')),
    writeFile: () => Promise.resolve(),
    createNetns: () => Promise.resolve(),
    removeNetns: () => Promise.resolve(),
    requestModule: () => Promise.resolve(),
    borrow: () => Promise.reject(new Error('not supported by the fake kernel')),
    peer: () => [],
    watchExit: () => ({}),
    unwatchExit: () => {},
    bootTimeMs: () => 0,
    externalString: (asset) => Buffer.from(asset).toString('latin1'),
    limitArenas: () => {},
    releaseMemory: () => {},
    async exchange(_socket, request, lastSequence) {
      const { type, flags } = parseHeader(Uint8Array.from(request))
      await setImmediate()
      return buildReply(type, flags, lastSequence)
    },
  }
}

function parseHeader(message: Uint8Array): { readonly type: number; readonly flags: number } {
  const words = new Uint16Array(message.buffer, 0, HEADER_BYTES / 2)
  return { type: words[2] ?? 0, flags: words[3] ?? 0 }
}

function buildReply(type: number, flags: number, sequence: number): Uint8Array {
  const writer = new MessageWriter()
  const reply = (kind: number, body: () => void): void =>
    writer.message({ operation: 'answer', type: kind, flags: 0, body }, sequence)
  if (type === CONTROLLER) {
    reply(CONTROLLER, () => {
      genericHeader(writer, 1, 1)
      writer.u16(FAMILY_ID.attribute, FAMILY_ID.value)
      writer.text(FAMILY_NAME.attribute, FAMILY_NAME.value)
    })
  }
  const isDump = (flags & NLM_F_DUMP) === NLM_F_DUMP
  reply(isDump ? NLMSG_DONE : NLMSG_ERROR, () => writer.rawU32(0))
  return writer.bytes
}
