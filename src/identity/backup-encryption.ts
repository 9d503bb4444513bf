/**
 * A swarm's definitions in one file, which only its key opens: an identifier of 129 random bits
 * that people can type, and that stands nowhere else.
 */
import { createHash } from 'node:crypto'
import { SwarmError } from '../base/errors.ts'
import { newIdentifier } from '../base/identifiers.ts'
import type { Random } from '../base/random.ts'
import { openSealed, seal } from './sealing.ts'

const PURPOSE = 'skein backup'

/** Seals `content` under a new key. */
export function sealBackup(
  components: { readonly random: Random },
  content: Uint8Array,
): { readonly key: string; readonly box: Uint8Array } {
  const key = newIdentifier(components.random)
  return { key, box: seal(components, bytesOf(key), PURPOSE, content) }
}

/** Reverses {@link sealBackup}. @throws INVALID_ARGUMENT */
export function openBackup(key: string, box: Uint8Array): Uint8Array {
  try {
    return openSealed(bytesOf(key.trim().toLowerCase()), PURPOSE, box)
  } catch (cause) {
    const message = 'backup: the key is wrong, or this is no backup of a swarm'
    throw new SwarmError('INVALID_ARGUMENT', message, { cause })
  }
}

function bytesOf(key: string): Uint8Array {
  return createHash('sha256').update(`${PURPOSE}\0${key}`).digest()
}
