/**
 * Pins a service's image to the current digest of its tag, so that all replicas run the same
 * content wherever and whenever they start. The docker CLI does this itself through
 * `/distribution`; images that arrive unpinned are pinned here. A service whose image is not on any
 * node yet is accepted, and its tasks wait for the image. Source: moby
 * `daemon/cluster/services.go`.
 */
import { abortAfter, cancellationError } from '../../base/deadline.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { registryHost } from '../../formats/image-registry.ts'
import { OFFLINE_ADVICE } from '../../formats/missing-image.ts'
import type { LookupOptions, ResolvedImage, ShortNameLookup } from '../../image/interfaces.ts'
import { features, requiredRelease } from '../../store/features.ts'
import { CREDENTIALS, type ServiceSpec, type TaskSpec } from '../../store/specs/spec.ts'
import type { ApiComponents } from '../components.ts'
import { flag, type ApiRequest } from '../../http/request.ts'
import { decodeRegistryAuth } from '../images/registry-auth.ts'

/** Timeout for resolving an image. If it expires, each node resolves the image itself. */
export const RESOLVE_TIMEOUT_MS = 5000

/** A full image ID, which always refers to the same content. */
export const IMAGE_ID = /^(sha256:)?[0-9a-f]{64}$/

/** Matches a tag. It does not match a registry's port, because a port is followed by a path. */
const TAG = /:[^/:]+$/

/** A tagged name followed by its digest, as the docker CLI sends it. */
const PINNED_NAME = /^(.+:[^/:@]+)@(sha256:[0-9a-f]{64})$/

export interface PinnedSpec {
  readonly spec: ServiceSpec
  readonly warnings: readonly string[]
}

/** Returns the spec with its image pinned, if the image can be resolved. @throws ABORTED */
export async function pinImage(
  components: ApiComponents,
  spec: ServiceSpec,
  request: ApiRequest,
): Promise<PinnedSpec> {
  // A Skein extension for `stack deploy --resolve-image never`.
  if (flag(request, 'noResolveImage')) return { spec, warnings: [] }
  const template = spec.TaskTemplate
  const image = template.ContainerSpec.Image
  const options = lookupOptions(template, request.signal)
  const lookup = template.ImageLookup ?? 'legacy'
  const [, name, digest] = PINNED_NAME.exec(image) ?? []
  if (name !== undefined) {
    const found = await tryResolveImage(components, name, options)
    const isSameDigest = found !== undefined && !isSwarmError(found) && found.digest === digest
    return { spec, warnings: isSameDigest ? originWarnings(components, name, found) : [] }
  }
  if (image === '' || image.includes('@') || IMAGE_ID.test(image)) return { spec, warnings: [] }
  const wanted = request.query.get('imageDigest')
  if (wanted !== null) return await pinToDigest(components, spec, { digest: wanted, options })
  const resolved = await tryResolveImage(components, image, options)
  if (resolved === undefined || isSwarmError(resolved)) {
    return { spec, warnings: [unknownImageWarning(components, image, { lookup, error: resolved })] }
  }
  const pinned = { ...spec, TaskTemplate: pinTemplate(template, resolved) }
  return {
    spec: withSupportedPlatforms(components, pinned),
    warnings: originWarnings(components, image, resolved),
  }
}

/** A Skein extension for deployments. Unlike a pinned image, this one gets its platforms. */
async function pinToDigest(
  components: ApiComponents,
  spec: ServiceSpec,
  { digest, options }: { readonly digest: string; readonly options: ResolveOptions },
): Promise<PinnedSpec> {
  const { TaskTemplate: template } = spec
  const reference = `${template.ContainerSpec.Image}@${digest}`
  const found = await tryResolveImage(components, reference, options)
  const platforms = found === undefined || isSwarmError(found) ? [] : found.platforms
  const pinned = { ...spec, TaskTemplate: pinTemplate(template, { digest, platforms }) }
  return { spec: withSupportedPlatforms(components, pinned), warnings: [] }
}

export function lookupOptions(template: TaskSpec, signal: AbortSignal): ResolveOptions {
  const credentials = decodeRegistryAuth(template.ContainerSpec[CREDENTIALS] ?? '')
  return { signal, credentials, lookup: template.ImageLookup ?? 'legacy' }
}

/** Moves the image's platforms into the placement if the swarm cannot store them separately. */
function withSupportedPlatforms(components: ApiComponents, spec: ServiceSpec): ServiceSpec {
  const { ImagePlatforms: Platforms, ...template } = spec.TaskTemplate
  const store = components.context()?.store
  if (Platforms === undefined || store === undefined || features(store).imagePlatforms) {
    return spec
  }
  const Placement = { ...template.Placement, Platforms }
  return { ...spec, TaskTemplate: { ...template, Placement } }
}

/** Returns the template with the image's digest and platforms filled in. */
export function pinTemplate(
  template: TaskSpec,
  { digest, platforms }: Pick<ResolvedImage, 'platforms'> & { readonly digest: string },
): TaskSpec {
  const { ContainerSpec, Placement = {} } = template
  const image = ContainerSpec.Image
  const isPinned = image.includes('@') || IMAGE_ID.test(image)
  const name = TAG.test(image) ? image : `${image}:latest`
  const ImagePlatforms = platforms.map(({ os, architecture }) => ({
    Architecture: architecture,
    OS: os,
  }))
  return {
    ...template,
    ContainerSpec: { ...ContainerSpec, Image: isPinned ? image : `${name}@${digest}` },
    ...(Placement.Platforms === undefined && platforms.length > 0 ? { ImagePlatforms } : {}),
  }
}

/** Resolves a reference in the swarm. If it cannot be resolved, returns the error instead. */
async function tryResolveImage(
  components: ApiComponents,
  reference: string,
  options: ResolveOptions,
): Promise<ResolvedImage | SwarmError | undefined> {
  try {
    return await resolveReference(components, reference, options)
  } catch (error) {
    if (options.signal.aborted || !isSwarmError(error) || !isUnresolvedError(error)) throw error
    components.log.debug({ image: reference, err: error }, 'image not resolved')
    return error
  }
}

type ResolveOptions = LookupOptions & { readonly signal: AbortSignal }

/** Resolves a reference, with a timeout. @throws the reason why it cannot be resolved */
export async function resolveReference(
  { clock, images }: ApiComponents,
  reference: string,
  options: ResolveOptions,
): Promise<ResolvedImage | undefined> {
  const subject = `image "${reference}"`
  const problem = `not found on a node or in its registry within ${RESOLVE_TIMEOUT_MS / 1000} s`
  using limit = abortAfter(clock, RESOLVE_TIMEOUT_MS, options.signal, (hasExpired) =>
    hasExpired
      ? new SwarmError('TIMED_OUT', `${subject}: ${problem}; ${OFFLINE_ADVICE}`)
      : cancellationError(subject, options.signal),
  )
  return await images.resolve(reference, { ...options, signal: limit.signal })
}

/** Reports whether an error only means that the reference could not be resolved. */
export function isUnresolvedError(error: unknown): boolean {
  return (
    isSwarmError(error, 'NOT_FOUND', 'PERMISSION_DENIED') ||
    isSwarmError(error, 'UNAVAILABLE', 'TIMED_OUT')
  )
}

/**
 * Says where the image comes from if no manager has it, because a registry or a non-manager's copy
 * then determines which image runs.
 */
function originWarnings(
  components: ApiComponents,
  image: string,
  { origin, source: registry }: ResolvedImage,
): readonly string[] {
  if (registry !== undefined) return [`image ${image} comes from ${registry}`]
  if (origin === undefined) return []
  const { nodeId = '' } = origin
  const hostname = components.context()?.store.get('nodes', nodeId)?.description.hostname
  const source =
    nodeId === '' ? 'was fetched earlier by this node' : `comes from node ${hostname ?? nodeId}`
  return [
    `image ${image} ${source}: no manager has an image with this name. ` +
      'Load it on a manager so that all nodes use the same image.',
  ]
}

function unknownImageWarning(
  { pullPolicy }: ApiComponents,
  image: string,
  { lookup, error }: { readonly lookup: ShortNameLookup; readonly error: SwarmError | undefined },
): string {
  if (error?.code === 'PERMISSION_DENIED') return error.message
  const { sources, reason } = pullPolicy.decide(image, lookup)
  const explanations = [
    reason ?? (lookup === 'legacy' ? legacyAdvice(image) : undefined),
    sources === 'none' ? OFFLINE_ADVICE : error?.message,
  ]
  return [
    `image ${image} was not found on any reachable node, so its digest is not recorded. ` +
      'Tasks are retried until a node has the image or can pull it, unless that pauses an ' +
      'update, and different nodes may run different versions of it.',
    ...explanations.flatMap((text) => text ?? []),
  ].join('\n')
}

function legacyAdvice(image: string): string | undefined {
  if (registryHost(image) !== undefined) return undefined
  const path = image.includes('/') ? image : `library/${image}`
  return (
    'Docker Hub is not asked for images that were chosen before all nodes ran Skein ' +
    `${requiredRelease('hubNames')}; to use its image, run on a manager: ` +
    `skein image pull docker.io/${path}`
  )
}
