/**
 * Pure functions that map a client address to a replica. The result is the same on every node of a
 * cluster, in the kernel's table and in userspace.
 *
 * The hash that nftables computes (`jhash`) maps a client to a slot, and a Maglev table maps the
 * slot to a replica. Nodes with different drivers therefore agree as long as they know the same
 * replicas. The kernel reads an IPv6 address in host byte order, so nodes with different endianness
 * disagree for IPv6.
 *
 * Source of the hash: Bob Jenkins, "lookup3", as implemented in `include/linux/jhash.h` and
 * `net/netfilter/nft_hash.c`. The tests compare it with the kernel's.
 */
import { maglevTable } from './maglev.ts'
import { addressBytes } from '../netlink/rtnetlink/address.ts'
import { hostOrder } from '../netlink/byte-order.ts'

/** Hash seed. It must be the same on every node. */
export const HASH_SEED = 0x5be1_a5ed

/** The available table sizes. Maglev requires primes. */
export const HASH_SLOTS = [251, 1021, 4093] as const
/** Minimum number of slots per replica. With fewer, clients would be spread less evenly. */
const SLOTS_PER_REPLICA = 10

/** Initial value of `jhash`. */
const INITIAL = 0xdead_beef
const WORD_BYTES = 4
const BLOCK_BYTES = 12

/** Returns the replica index for each slot. `names` lists all of a service's serving replicas. */
export function affinityTable(names: readonly string[]): readonly number[] {
  const needed = names.length * SLOTS_PER_REPLICA
  return maglevTable(names, HASH_SLOTS.find((slots) => slots >= needed) ?? HASH_SLOTS[2])
}

/**
 * Returns a client's slot in a table of size `slots`.
 * @throws INVALID_ARGUMENT for a bad address
 */
export function clientSlot(address: string, slots: number): number {
  const scaled = BigInt(jhash(addressBytes(address), HASH_SEED)) * BigInt(slots)
  return Number(scaled >> 32n)
}

/** Computes the 32-bit hash of an input whose length is a multiple of four bytes. */
function jhash(bytes: Uint8Array, seed: number): number {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  const start = (INITIAL + bytes.length + seed) | 0
  const state: State = [start, start, start]
  let offset = 0
  for (; bytes.length - offset > BLOCK_BYTES; offset += BLOCK_BYTES) {
    for (const word of [0, 1, 2] as const) {
      state[word] = (state[word] + hostOrder.u32(view, offset + word * WORD_BYTES)) | 0
    }
    for (const [x, y, z, bits] of MIX_ROUNDS) {
      state[x] = (state[x] - state[z]) ^ rotateLeft(state[z], bits)
      state[z] = (state[z] + state[y]) | 0
    }
  }
  // The final block is read as little-endian on every architecture.
  for (const word of [0, 1, 2] as const) {
    const position = offset + word * WORD_BYTES
    if (position < bytes.length) state[word] = (state[word] + view.getUint32(position, true)) | 0
  }
  for (const [x, y, bits] of FINAL_ROUNDS) {
    state[x] = ((state[x] ^ state[y]) - rotateLeft(state[y], bits)) | 0
  }
  return state[2] >>> 0
}

type State = [number, number, number]
type Word = 0 | 1 | 2

/** The rounds that mix each block: `x = (x - z) ^ rot(z, bits)`, then `z += y`. */
const MIX_ROUNDS: readonly (readonly [x: Word, y: Word, z: Word, bits: number])[] = [
  [0, 1, 2, 4],
  [1, 2, 0, 6],
  [2, 0, 1, 8],
  [0, 1, 2, 16],
  [1, 2, 0, 19],
  [2, 0, 1, 4],
]

/** The rounds of the final mix: `x = (x ^ y) - rot(y, bits)`. */
const FINAL_ROUNDS: readonly (readonly [x: Word, y: Word, bits: number])[] = [
  [2, 1, 14],
  [0, 2, 11],
  [1, 0, 25],
  [2, 1, 16],
  [0, 2, 4],
  [1, 0, 14],
  [2, 1, 24],
]

function rotateLeft(word: number, bits: number): number {
  return (word << bits) | (word >>> (32 - bits))
}
