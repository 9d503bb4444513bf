/** Tells the manifests and tags that hold cosign's signatures apart from those of images. */
import { digestFromHex, type Digest } from './digest.ts'
import { SIGNATURE_TYPES, parseJson } from './oci-document.ts'

const SIGNATURE_TAG = /(?:^|:)sha256-([0-9a-f]{64})\.sig$/
const REFERRERS_TAG = /(?:^|:)sha256-[0-9a-f]{64}$/

/** If `reference` has the tag `sha256-HEX.sig`, returns the digest that the tag stands for. */
export function signedDigestOf(reference: string): Digest | undefined {
  const hex = SIGNATURE_TAG.exec(reference)?.[1]
  return hex === undefined ? undefined : digestFromHex(hex)
}

/**
 * Whether a document is a signature manifest, or the list of referrers that clients keep under the
 * tag `sha256-HEX`. An image may have such a tag too, but its index names platforms.
 * @throws INVALID_ARGUMENT if the document is not JSON
 */
export function isSignatureDocument(bytes: Uint8Array, reference: string): boolean {
  const json = parseJson(bytes, 'manifest')
  if ('manifests' in json) {
    const hasPlatforms = valuesOf(json.manifests, 'platform').some(Boolean)
    return REFERRERS_TAG.test(reference) && !hasPlatforms
  }
  const types = 'layers' in json ? valuesOf(json.layers, 'mediaType') : []
  return Object.values(SIGNATURE_TYPES).some((type) => types.includes(type))
}

function valuesOf(list: unknown, field: string): readonly unknown[] {
  return Array.isArray(list) ? list.map((entry): unknown => Reflect.get(Object(entry), field)) : []
}
