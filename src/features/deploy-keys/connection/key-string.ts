/**
 * A deploy key as its user sees it: `SKEINKEY-1-` followed by base64url, which CI systems can mask
 * and shells need not quote. It encodes the swarm's root public key, the secret and the managers'
 * addresses separated by spaces, and a checksum. Unlike a join token, it holds the root key rather
 * than its digest, so that a client can follow the root's rotations.
 */
import { hash } from 'node:crypto'
import { CommandError } from '../../../base/command-error.ts'
import { ED25519_KEY_BYTES } from '../../../identity/ed25519.ts'

const PREFIX = 'SKEINKEY-1-'
const CHECKSUM_BYTES = 4

export interface KeyString {
  readonly rootPublicKey: Uint8Array
  readonly secret: string
  /** The managers' addresses when the key was created, as `host:port`. */
  readonly addresses: readonly string[]
}

export function formatKey({ rootPublicKey, secret, addresses }: KeyString): string {
  const body = Buffer.concat([rootPublicKey, Buffer.from([secret, ...addresses].join(' '))])
  return PREFIX + Buffer.concat([body, checksum(body)]).toString('base64url')
}

/** Ignores white space, including line breaks. @throws CommandError, without any of the text */
export function parseKey(input: string): KeyString {
  const text = input.replaceAll(/\s/g, '')
  if (!text.startsWith(PREFIX)) throw new CommandError(`SKEIN_KEY ${prefixProblem(text)}`)
  const bytes = Buffer.from(text.slice(PREFIX.length), 'base64url')
  const body = bytes.subarray(0, -CHECKSUM_BYTES)
  if (body.length <= ED25519_KEY_BYTES || !checksum(body).equals(bytes.subarray(body.length))) {
    throw new CommandError(
      'SKEIN_KEY is cut off or damaged. Copy the whole line that "skein key create" printed.',
    )
  }
  const [secret = '', ...addresses] = body.subarray(ED25519_KEY_BYTES).toString().split(' ')
  return { rootPublicKey: body.subarray(0, ED25519_KEY_BYTES), secret, addresses }
}

function prefixProblem(text: string): string {
  if (text === '') {
    return 'is set but empty. Check that this job can read its secret, or unset the variable.'
  }
  if (/^SKEINKEY-\d+-/.test(text))
    return 'was made by a newer release. Upgrade Skein on this machine.'
  const problem = text.startsWith('SWMTKN-')
    ? 'holds a join token, not a deploy key'
    : `is not a deploy key, which starts with ${PREFIX}`
  return `${problem}. To create one, run: skein key create NAME --stack STACK`
}

function checksum(body: Uint8Array): Buffer {
  return hash('sha256', body, 'buffer').subarray(0, CHECKSUM_BYTES)
}
