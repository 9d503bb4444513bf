/**
 * Reads complete nf_tables sets and maps.
 *
 * The kernel stores large sets in hash tables, which a kernel worker thread resizes after the
 * transaction that filled them. A multi-message dump resumes by skipping as many elements as it has
 * already returned (`nft_rhash_walk`). A resize between two messages reorders the elements, so the
 * dump repeats some and misses others. The kernel does not flag the dump as inconsistent, because
 * the ruleset has not changed.
 *
 * The total count is still correct, so every missed element implies a duplicate. A dump that
 * contains a duplicate is therefore retried. `NetlinkSocket.dump` handles concurrent changes by
 * other programs.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { StepSlices } from '../../../base/time-slices.ts'
import { NetlinkError } from '../netlink-error.ts'
import type { NetlinkMessage } from '../message.ts'
import { decodeElements, dumpElements, type KernelElement } from './nft-element.ts'
import type { NftSetRef } from './nftables.ts'
import type { NetlinkSocket } from '../socket.ts'

/** Maximum number of attempts to read a set without duplicates. */
const ELEMENT_READS_MAX = 8
/** Delay before a retry, multiplied by the number of attempts. A resize takes about this long. */
const RESIZE_MS = 5
/** Elements to decode before yielding; about a millisecond of work. */
const ELEMENTS_PER_SLICE = 256

/**
 * Returns each element of `set` once, in the kernel's order.
 * @throws NetlinkError ENOENT if there is no such set, EINTR if it keeps being resized
 */
export async function readElements(
  socket: Pick<NetlinkSocket, 'dump'>,
  set: NftSetRef,
): Promise<KernelElement[]> {
  const request = dumpElements(set)
  for (let attempt = 1; attempt <= ELEMENT_READS_MAX; attempt += 1) {
    const elements = await decodeUnique(await socket.dump(request))
    if (elements !== undefined) return elements
    await sleep(RESIZE_MS * attempt)
  }
  throw new NetlinkError('EINTR', request.operation, 'the set was resized during every read')
}

/** Decodes the elements, or returns undefined if there is a duplicate. */
async function decodeUnique(
  messages: readonly NetlinkMessage[],
): Promise<KernelElement[] | undefined> {
  const slices = new StepSlices(ELEMENTS_PER_SLICE)
  const elements: KernelElement[] = []
  const seen = new Set<string>()
  for (const message of messages) {
    for (const element of decodeElements(message)) {
      seen.add(uniqueKey(element))
      elements.push(element)
      await slices.maybeYield()
    }
  }
  return seen.size === elements.length ? elements : undefined
}

/** Returns a unique key for an element. The end of one range may equal the start of the next. */
function uniqueKey({ key, isIntervalEnd }: KernelElement): string {
  return `${latin1(key)}${isIntervalEnd ? ')' : '['}`
}

function latin1(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('latin1')
}
