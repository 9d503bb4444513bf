/**
 * The key that operators use to unlock a manager. It has Docker's format: `SWMKEY-1-` followed by
 * 32 bytes in unpadded base64. Source: swarmkit `manager/encryption/encryption.go`
 * (`HumanReadableKey`).
 */
import { createReadStream } from 'node:fs'
import { CREDENTIAL_BYTES_MAX, readAtMost } from '../base/bounded-read.ts'
import { SwarmError, hasErrno, isSwarmError } from '../base/errors.ts'

const PREFIX = 'SWMKEY-1-'
const KEY_BYTES = 32
const PATTERN = /SWMKEY-1-([A-Za-z\d+/]{43})(?![A-Za-z\d+/])/

export function formatUnlockKey(key: Uint8Array): string {
  return PREFIX + Buffer.from(key).toString('base64').replaceAll('=', '')
}

/**
 * Finds the key in a string or file, whatever its encoding and surrounding text.
 * @throws INVALID_ARGUMENT, with a message that never contains the input
 */
export function parseUnlockKey(content: string | Uint8Array): Uint8Array {
  // The key is ASCII, so removing zero bytes is enough to decode UTF-16.
  const text = Buffer.from(content).toString('latin1').replaceAll('\0', '')
  const bytes = Buffer.from(PATTERN.exec(text)?.[1] ?? '', 'base64')
  if (bytes.length === KEY_BYTES) return new Uint8Array(bytes)
  const hint = 'run `skein swarm unlock-key` on another manager to get it'
  throw new SwarmError('INVALID_ARGUMENT', `unlock key: expected the form ${PREFIX}…; ${hint}`)
}

/**
 * Reads the key from a file, such as one on a USB drive. Returns undefined if the file does not
 * currently exist.
 * @throws INVALID_ARGUMENT, INTERNAL
 */
export async function readUnlockKey(path: string | undefined): Promise<Uint8Array | undefined> {
  if (path === undefined) return undefined
  const read = readAtMost(createReadStream(path), CREDENTIAL_BYTES_MAX, path)
  const content = await read.catch((error: unknown) => {
    if (hasErrno(error, 'ENOENT')) return undefined
    if (isSwarmError(error)) throw error
    throw new SwarmError('INTERNAL', `cannot read file ${path}`, { cause: error })
  })
  return content === undefined ? undefined : parseUnlockKey(content)
}
