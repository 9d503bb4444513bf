/**
 * Content digests. A blob is named by its digest, so its content can be verified wherever it comes
 * from. Only sha256 is accepted (OCI image-spec, descriptor.md; every producer uses it).
 */
import { createHash } from 'node:crypto'

/** `sha256:` and 64 lower-case hexadecimal digits. */
export type Digest = `sha256:${string}`

const DIGEST_PATTERN = /^sha256:[0-9a-f]{64}$/
const PREFIX = 'sha256:'

/** Whether `text` is a well-formed sha256 digest, and therefore safe to use in a file name. */
export function isDigest(text: unknown): text is Digest {
  return typeof text === 'string' && DIGEST_PATTERN.test(text)
}

/** The 64 hexadecimal digits of a digest. */
export function digestHex(digest: Digest): string {
  return digest.slice(PREFIX.length)
}

/** Builds a digest from its 64 hexadecimal digits. */
export function digestFromHex(hex: string): Digest {
  return `sha256:${hex}`
}

export function sha256(bytes: Uint8Array): Digest {
  return digestFromHex(createHash('sha256').update(bytes).digest('hex'))
}
