/**
 * Verifies an image's cosign signatures against the policy's public keys. It needs neither a clock
 * nor Sigstore's services. Like `cosign verify`, it checks the signed digest but not the name.
 */
import { createPublicKey, verify, type KeyObject } from 'node:crypto'
import { ed25519ph } from '@noble/curves/ed25519.js'
import { readClaim } from '../../image/oci/cosign-signature.ts'
import type { ImageSignature, SignatureClaim } from '../../image/oci/cosign-signature.ts'
import type { Images, LookupOptions } from '../../image/interfaces.ts'
import type { CosignKey } from '../../store/tables/policy.ts'
import type { Verdict } from '../verdict.ts'

/** Neither format names its hash, which depends on the key's size and on cosign's version. */
const HASHES = ['sha256', 'sha384', 'sha512']
const ED25519_SIGNATURE_BYTES = 64

interface PinnedImage {
  /** The image's name, which determines the registry to ask. */
  readonly reference: string
  /** The digest of its index or manifest. */
  readonly digest: string
}

/**
 * Looks for a signature from one of `keys`, on this node, its peers and the image's registry. The
 * image itself need not be on this node. Pass the options with which the image would be fetched.
 * @throws ABORTED, SHUTTING_DOWN
 */
export async function verifyCosignImage(
  images: Pick<Images, 'signatures'>,
  { reference, digest }: PinnedImage,
  keys: readonly CosignKey[],
  options: LookupOptions = {},
): Promise<Verdict> {
  if (keys.length === 0) return { kind: 'unsigned', reason: 'the policy lists no cosign keys' }
  const publicKeys = keys.map(({ name, key }) => ({ name, key: createPublicKey(key) }))
  const signerOf = (signature: ImageSignature): string | undefined => {
    const claim = readClaim(signature)
    if (claim?.digest !== digest) return undefined
    return publicKeys.find(({ key }) => isSignedWith(key, claim))?.name
  }
  const isTrusted = (signature: ImageSignature): boolean => signerOf(signature) !== undefined
  const found = await images.signatures(reference, { ...options, digest, isTrusted })
  for (const signature of found.signatures) {
    const name = signerOf(signature)
    if (name !== undefined) return { kind: 'signed', signer: `cosign key ${JSON.stringify(name)}` }
  }
  const reason = describeUntrusted(found.signatures.length)
  const problems = found.problems.length === 0 ? '' : ` (${found.problems.join('; ')})`
  const verdict = { kind: 'unsigned', reason: `${reason}${problems}` } as const
  return found.isIncomplete === true ? { ...verdict, isInconclusive: true } : verdict
}

function describeUntrusted(count: number): string {
  if (count === 0) return 'no cosign signature was found'
  if (count === 1) return 'its cosign signature does not match any key in the policy'
  return `none of its ${count} cosign signatures matches a key in the policy`
}

function isSignedWith(key: KeyObject, { signedBytes, signature }: SignatureClaim): boolean {
  const type = key.asymmetricKeyType
  if (type === 'ec' || type === 'rsa') {
    return HASHES.some((hash) => verify(hash, signedBytes, key, signature))
  }
  if (type !== 'ed25519' || signature.length !== ED25519_SIGNATURE_BYTES) return false
  if (verify(null, signedBytes, key, signature)) return true
  // cosign 3 signs with the prehashed variant, which node:crypto lacks.
  const point = Buffer.from(key.export({ format: 'jwk' }).x ?? '', 'base64url')
  return ed25519ph.verify(signature, signedBytes, point, { zip215: false })
}
