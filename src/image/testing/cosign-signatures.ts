/** Makes signatures in cosign's formats, for tests that do not run cosign. */
import { generateKeyPairSync, sign, type KeyObject } from 'node:crypto'
import { SIGNATURE_PREDICATE, type ImageSignature } from '../oci/cosign-signature.ts'
import { SIGNATURE_TYPES } from '../oci/oci-document.ts'

export class TestSigner {
  /** The key as the policy lists it. */
  readonly publicKey: { readonly name: string; readonly key: string }
  readonly #privateKey: KeyObject

  constructor(
    name: string,
    pair: Record<'publicKey' | 'privateKey', KeyObject> = generateKeyPairSync('ec', {
      namedCurve: 'P-256',
    }),
  ) {
    this.publicKey = { name, key: pair.publicKey.export({ type: 'spki', format: 'pem' }) }
    this.#privateKey = pair.privateKey
  }

  simple(digest: string): ImageSignature {
    const image = { 'docker-manifest-digest': digest }
    const critical = { identity: {}, image, type: 'cosign container image signature' }
    const content = JSON.stringify({ critical, optional: null })
    const annotations = { 'dev.cosignproject.cosign/signature': this.#sign(content) }
    return { mediaType: SIGNATURE_TYPES.simple, content, annotations }
  }

  /** With another `predicateType`, the bundle is an attestation. */
  bundle(digest: string, predicateType = SIGNATURE_PREDICATE): ImageSignature {
    const subject = [{ digest: { sha256: digest.replace('sha256:', '') } }]
    const statement = JSON.stringify({ subject, predicateType })
    const payloadType = 'application/vnd.in-toto+json'
    const sig = this.#sign(`DSSEv1 28 ${payloadType} ${statement.length} ${statement}`)
    const dsseEnvelope = { payload: btoa(statement), payloadType, signatures: [{ sig }] }
    const mediaType = SIGNATURE_TYPES.bundle
    return { mediaType, content: JSON.stringify({ mediaType, dsseEnvelope }), annotations: {} }
  }

  #sign(text: string): string {
    return sign(null, Buffer.from(text), this.#privateKey).toString('base64')
  }
}
