/** The rule `signatures`, which combines the verdicts of the trust repository and of cosign. */
import { DEFAULT_TAG, parseReference, tryParseReference } from '../../image/oci/reference.ts'
import type { ImageReference } from '../../image/oci/reference.ts'
import type { Images, LookupOptions } from '../../image/interfaces.ts'
import type { AdmissionRules, CosignKey } from '../../store/tables/policy.ts'
import { TRUST_REPOSITORY_ID } from '../../store/tables/trust.ts'
import type { StoreView } from '../../store/view.ts'
import type * as Tuf from '../../trust/tuf/verify-image.ts'
import type { Verdict } from '../../trust/verdict.ts'
import type { Violation } from '../workload.ts'

export interface SignatureSources {
  readonly store: Pick<StoreView, 'get' | 'list'>
  readonly images: Images
}

export type SignatureOptions = Tuf.VerifyOptions & LookupOptions

interface NamedImage extends Tuf.ImageToVerify {
  /** The name as it was written, which decides where cosign signatures are looked for. */
  readonly reference?: string
}

/** One signature is enough, but a refusal by the trust repository overrides any signature. */
export async function verifySignatures(
  { store, images }: SignatureSources,
  image: NamedImage,
  cosignKeys: readonly CosignKey[],
  options: SignatureOptions,
): Promise<Verdict> {
  const reasons: string[] = []
  const tuf = await loadTuf(store)
  if (tuf !== undefined) {
    const verdict = tuf.verifyImage(store, image, options)
    if (verdict.kind !== 'unsigned') return verdict
    reasons.push(verdict.reason)
  }
  if (cosignKeys.length > 0) {
    const { verifyCosignImage } = await import('../../trust/cosign/verify-image.ts')
    const { name, digest, reference = name } = image
    const verdict = await verifyCosignImage(images, { reference, digest }, cosignKeys, options)
    if (verdict.kind !== 'unsigned') return verdict
    return { ...verdict, reason: [...reasons, verdict.reason].join(', and ') }
  }
  const none = 'the swarm has no trust repository, and the policy lists no cosign keys'
  return { kind: 'unsigned', reason: reasons.join(', and ') || none }
}

export interface ImageSetting {
  readonly field: string
  /** A name, with or without a tag and a digest, or an image ID. */
  readonly reference: string
  /** The digest that the reference resolves to. Defaults to the one in it, or the signed one. */
  readonly digest?: string | undefined
}

interface SignatureResult {
  readonly violations: readonly Violation[]
  /** If the image is signed, its name with the verified digest. */
  readonly pinned?: string
}

export async function checkSignature(
  sources: SignatureSources,
  { mode, cosignKeys }: NonNullable<AdmissionRules['signatures']>,
  setting: ImageSetting,
  options: SignatureOptions,
): Promise<SignatureResult> {
  const { field, reference } = setting
  let problem: string | undefined
  let isInconclusive = false
  for (const image of await identify(sources, setting)) {
    const verdict = await verifySignatures(sources, image, cosignKeys, options)
    if (verdict.kind === 'signed') return { violations: [], pinned: pinnedName(image) }
    if (verdict.kind === 'unsigned' && verdict.isInconclusive) isInconclusive = true
    const advice = verdict.kind === 'unsigned' ? 'sign it, or use' : 'use'
    problem ??= `${verdict.reason}; ${advice} an image with a valid signature`
  }
  problem ??= 'its name or digest is unknown, so it has no signature; load or push a signed image'
  const reason = `image ${reference.split('@', 1)[0]}: ${problem}`
  const violation = { rule: 'signatures', mode, field, reason }
  return { violations: [isInconclusive ? { ...violation, isInconclusive } : violation] }
}

/**
 * Returns the digest to verify for a local image. Signatures cover the index that a name refers to,
 * so that digest is used if it has the same content. `content` is an image ID or a pinned name.
 */
export async function digestOfContent(
  images: Images,
  { reference, content }: { readonly reference: string; readonly content: string },
): Promise<string | undefined> {
  const pinned = tryParseReference(reference)?.digest
  if (pinned !== undefined) return pinned
  const [named, actual] = await Promise.all([images.find(reference), images.find(content)])
  if (named?.id === actual?.id) return named?.digest
  // The name has moved. An ID finds the index, unlike the digest of one platform's manifest.
  return actual && (await images.find(actual.id))?.digest
}

/** Returns the names to verify. An image ID stands for all the names that it has on this node. */
async function identify(
  { store, images }: SignatureSources,
  { reference, digest: resolved }: ImageSetting,
): Promise<NamedImage[]> {
  const hex = /^(?:sha256:)?([0-9a-f]+)$/.exec(reference)?.[1]
  const local = hex === undefined ? undefined : await images.find(reference)
  if (local?.id.startsWith(`sha256:${hex}`) === true) {
    return local.tags.map((tag) => {
      return { ...parseReference(tag), reference: tag, digest: resolved ?? local.digest }
    })
  }
  const parsed = tryParseReference(reference)
  if (parsed === undefined) return []
  const image = { name: parsed.name, tag: tagOf(parsed), reference }
  const digest = parsed.digest ?? resolved ?? (await loadTuf(store))?.signedDigest(store, image)
  return digest === undefined ? [] : [{ ...image, digest }]
}

function tagOf({ tag, digest }: ImageReference): string | undefined {
  return tag ?? (digest === undefined ? DEFAULT_TAG : undefined)
}

function pinnedName({ name, tag, digest, reference = name }: NamedImage): string {
  return reference.includes('@')
    ? reference
    : `${reference.replace(/:[^/:]+$/, '')}:${tag}@${digest}`
}

async function loadTuf(store: SignatureSources['store']): Promise<typeof Tuf | undefined> {
  if (store.get('trust', TRUST_REPOSITORY_ID) === undefined) return undefined
  return await import('../../trust/tuf/verify-image.ts')
}
