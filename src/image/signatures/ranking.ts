/** Decides which of an image's signatures a node keeps (`storage/signature-store.ts`). */
import * as z from 'zod'
import {
  SIGNATURES_MAX,
  decodeSignature,
  isSameSignature,
  tryDecodeJson,
  type ImageSignature,
} from '../oci/cosign-signature.ts'

/**
 * From lowest to highest:
 * - `peer`: another node sent it.
 * - `direct`: it came from a registry, an archive or a registry client.
 * - `verified`: it has passed verification on this node. It is verified again on every use.
 */
const RANKS = ['peer', 'direct', 'verified'] as const

export type SignatureRank = (typeof RANKS)[number]

export interface RankedSignature {
  readonly rank: SignatureRank
  readonly signature: ImageSignature
}

const fileSchema = z.array(z.object({ rank: z.enum(RANKS), signature: z.unknown() }))

/** Skips damaged entries, so that they are fetched again like any missing signature. */
export function decodeRanked(bytes: Uint8Array): readonly RankedSignature[] {
  return (tryDecodeJson(fileSchema, bytes) ?? []).flatMap((entry) => {
    const signature = decodeSignature(entry.signature)
    return signature === undefined ? [] : [{ rank: entry.rank, signature }]
  })
}

/** Returns the signatures to keep once `added` have arrived, oldest first. */
export function withSignatures(
  stored: readonly RankedSignature[],
  added: readonly ImageSignature[],
  rank: SignatureRank,
): readonly RankedSignature[] {
  const kept = [...stored]
  for (const signature of added.slice(-SIGNATURES_MAX)) {
    const index = kept.findIndex((entry) => isSameSignature(entry.signature, signature))
    if (index >= 0) {
      // cosign uploads the existing signatures along with a new one, which must not promote them.
      if (rank === 'verified') kept[index] = { rank, signature }
    } else if (rank !== 'peer' || kept.length < SIGNATURES_MAX) {
      kept.push({ rank, signature })
    }
    if (kept.length <= SIGNATURES_MAX) continue
    const lowest = RANKS.find((candidate) => kept.some((entry) => entry.rank === candidate))
    const oldest = kept.findIndex((entry) => entry.rank === lowest)
    kept.splice(oldest, 1)
  }
  return kept
}
