/**
 * Pins a service's image to the digest that its tag means now, so that all replicas run the same
 * bytes wherever and whenever they start. The docker CLI does this itself (it asks
 * `/distribution`); what arrives unpinned is pinned here. A service whose image no node has yet is
 * accepted, and its tasks wait for the image. Source: moby `daemon/cluster/services.go`.
 */
import { deadline } from '../../base/deadline.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { SwarmError } from '../../base/errors.ts'
import { registryHost } from '../../formats/image-registry.ts'
import type { RegistryOptions, ResolvedImage } from '../../image/ports.ts'
import { features } from '../../store/features.ts'
import { CREDENTIALS } from '../../store/specs/spec.ts'
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { ApiComponents } from '../ports.ts'
import { decodeRegistryAuth } from '../images/registry-auth.ts'

/** How long the swarm may be asked for an image, in milliseconds; then it counts as unknown. */
const IMAGE_RESOLVE_MS_MAX = 5000

/** An image's whole id, which always means the same bytes. */
const IMAGE_ID = /^(sha256:)?[0-9a-f]{64}$/

/** A name's tag; a registry's port has a path behind it. */
const TAG = /:[^/]+$/

/** A name that stands beside the digest that it means, as the docker CLI sends it. */
const PINNED_NAME = /^(.+:[^/:@]+)@(sha256:[0-9a-f]{64})$/

/** The result of `pinImage`. */
interface PinnedSpec {
  readonly spec: ServiceSpec
  readonly warnings: readonly string[]
}

/** The spec with its image pinned, if that image is known. @throws ABORTED */
export async function pinImage(
  components: ApiComponents,
  spec: ServiceSpec,
  signal: AbortSignal,
): Promise<PinnedSpec> {
  const template = spec.TaskTemplate
  const image = template.ContainerSpec.Image
  const credentials = decodeRegistryAuth(template.ContainerSpec[CREDENTIALS] ?? '')
  const asked = { signal, credentials }
  const [, name, digest] = PINNED_NAME.exec(image) ?? []
  if (name !== undefined) {
    const found = await resolveImage(components, name, asked)
    const isMeant = found !== undefined && !isSwarmError(found) && found.digest === digest
    return { spec, warnings: isMeant ? originWarnings(components, name, found) : [] }
  }
  if (image === '' || image.includes('@') || IMAGE_ID.test(image)) return { spec, warnings: [] }
  const resolved = await resolveImage(components, image, asked)
  if (resolved === undefined || isSwarmError(resolved)) {
    return { spec, warnings: [unknownImageWarning(image, resolved)] }
  }
  const pinned = { ...spec, TaskTemplate: pinTemplate(template, resolved) }
  return {
    spec: withSupportedPlatforms(components, pinned),
    warnings: originWarnings(components, image, resolved),
  }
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

/** The template with its image's digest, and the platforms that the image has. */
export function pinTemplate(template: TaskSpec, { digest, platforms }: ResolvedImage): TaskSpec {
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

/** Asks the swarm for a reference, for a limited time; else resolves to why it is unknown. */
async function resolveImage(
  components: ApiComponents,
  reference: string,
  options: AskOptions,
): Promise<ResolvedImage | SwarmError | undefined> {
  try {
    return await askForImage(components, reference, options)
  } catch (error) {
    if (options.signal.aborted || !isSwarmError(error) || !isUnknown(error)) throw error
    components.log.debug({ image: reference, err: errorText(error) }, 'image not resolved')
    return error
  }
}

type AskOptions = RegistryOptions & { readonly signal: AbortSignal }

/** What a reference means, asked for a limited time. @throws why nobody can say it */
export async function askForImage(
  { clock, images }: ApiComponents,
  reference: string,
  { signal, credentials }: AskOptions,
): Promise<ResolvedImage | undefined> {
  using limit = deadline(clock, IMAGE_RESOLVE_MS_MAX, `image ${reference}`, signal)
  return await images.resolve(reference, { signal: limit.signal, credentials })
}

/** Whether an error leaves open what a reference means. */
export function isUnknown(error: unknown): boolean {
  return (
    isSwarmError(error, 'NOT_FOUND') ||
    isSwarmError(error, 'PERMISSION_DENIED') ||
    isSwarmError(error, 'UNAVAILABLE') ||
    isSwarmError(error, 'TIMED_OUT')
  )
}

/** No manager was given the name, so who has it elsewhere says what runs. */
function originWarnings(
  components: ApiComponents,
  image: string,
  { origin }: ResolvedImage,
): readonly string[] {
  if (origin === undefined) return []
  const { nodeId = '' } = origin
  const hostname = components.context()?.store.get('nodes', nodeId)?.description.hostname
  const whence =
    nodeId === '' ? 'was fetched by this node before' : `comes from node ${hostname ?? nodeId}`
  return [
    `image ${image} ${whence}: no manager has an image under this name. ` +
      'Load it on a manager to decide for all nodes what the name means.',
  ]
}

function unknownImageWarning(image: string, reason: SwarmError | undefined): string {
  if (isSwarmError(reason, 'PERMISSION_DENIED')) return reason.message
  return (
    `image ${image} is on no node that can be reached, so its digest is not recorded. ` +
    'Its tasks are tried again until a node has it; nodes may then run different versions of it.' +
    hubAdvice(image)
  )
}

/** No node looks for a name without a registry outside the swarm, as Docker does. */
function hubAdvice(image: string): string {
  if (registryHost(image) !== undefined) return ''
  const path = image.includes('/') ? image : `library/${image}`
  return ` To take it from Docker Hub, name it docker.io/${path}.`
}
