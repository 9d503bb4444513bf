/**
 * Encrypts a backup of a swarm's definitions. The key is a 129-bit random identifier that a user
 * can type. Skein does not store it anywhere.
 */
import { createHash } from 'node:crypto'
import { SwarmError } from '../base/errors.ts'
import { newIdentifier } from '../base/identifiers.ts'
import type { Random } from '../base/random.ts'
import { unseal, seal } from './sealing.ts'

const PURPOSE = 'skein backup'

/** Encrypts `content` with a newly generated key. */
export function encryptBackup(
  components: { readonly random: Random },
  content: Uint8Array,
): { readonly key: string; readonly ciphertext: Uint8Array } {
  const key = newIdentifier(components.random)
  return { key, ciphertext: seal(components, deriveKey(key), PURPOSE, content) }
}

/** Reverses {@link encryptBackup}. @throws INVALID_ARGUMENT */
export function decryptBackup(key: string, ciphertext: Uint8Array): Uint8Array {
  try {
    return unseal(deriveKey(key.trim().toLowerCase()), PURPOSE, ciphertext)
  } catch {
    // Authenticated encryption cannot distinguish a wrong key from a damaged file, so the
    // underlying error is not included.
    const reason = 'the key is wrong, or the file is damaged or is not a swarm backup'
    throw new SwarmError('INVALID_ARGUMENT', `cannot decrypt the backup: ${reason}`)
  }
}

function deriveKey(key: string): Uint8Array {
  return createHash('sha256').update(`${PURPOSE}\0${key}`).digest()
}
