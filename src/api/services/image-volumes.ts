/**
 * Names the volumes that an image declares, for `skein deploy`. Compose hands such a volume on to
 * the next container, whereas a swarm deletes it with its task. They are added to the spec, so that
 * the scheduler knows where the data is, and are protected like the volumes that a file lists.
 */
import { hash } from 'node:crypto'
import { posix } from 'node:path'
import { isJob } from '../../control/model/service-mode.ts'
import { hasOneSlot } from '../../control/volumes/partners.ts'
import { isCopyable } from '../../control/model/task-volumes.ts'
import { impliedDataLabel } from '../../store/specs/data-policy.ts'
import { deadline } from '../../base/deadline.ts'
import { flag, type ApiRequest } from '../../http/request.ts'
import { withImageVolumes } from '../../store/specs/mount-options.ts'
import { STACK_LABEL, type MountSpec, type ServiceSpec } from '../../store/specs/spec.ts'
import { escapeTemplate } from '../../store/specs/task-templates.ts'
import type { ApiComponents } from '../components.ts'
import {
  isUnresolvedError,
  lookupOptions,
  RESOLVE_TIMEOUT_MS,
  type PinnedSpec,
} from './image-pin.ts'
import { isComposeMount } from '../../store/specs/compose-mounts.ts'

/** Also names the spec's own anonymous volumes. `current` is the spec that an update replaces. */
export async function withKeptVolumes(
  components: ApiComponents,
  request: ApiRequest,
  pinned: PinnedSpec,
  current?: ServiceSpec,
): Promise<PinnedSpec> {
  const { spec, warnings } = pinned
  if (!flag(request, 'keepVolumes') || isJob(spec)) return pinned
  const { ContainerSpec: container } = spec.TaskTemplate
  // An image that was not resolved is read only if this node has it.
  const isResolved = container.Image.includes('@') && !flag(request, 'noResolveImage')
  const canRead = isResolved || (await components.images.find(container.Image)) !== undefined
  const declared = canRead ? await readVolumes(components, spec, request) : undefined
  const earlier = (current?.TaskTemplate.ContainerSpec.Mounts ?? [])
    .filter((mount) => mount.Source === volumeName(spec, mount))
    .map(({ Target }) => Target)
  const paths = declared?.map(escapeTemplate).toSorted() ?? earlier
  const warning =
    `service ${spec.Name}: could not read which volumes its image declares; to be sure that ` +
    'their data survives a restart, list them under "volumes" or deploy again'
  return {
    spec: withNamedVolumes(spec, paths),
    warnings: canRead && declared === undefined ? [...warnings, warning] : warnings,
  }
}

function withNamedVolumes(spec: ServiceSpec, imagePaths: readonly string[]): ServiceSpec {
  const { ContainerSpec: container } = spec.TaskTemplate
  const all = withImageVolumes(container.Mounts ?? [], imagePaths)
  const Mounts = all.map((mount) => withName(spec, mount))
  if (Mounts.every((mount) => all.includes(mount))) return spec
  const TaskTemplate = { ...spec.TaskTemplate, ContainerSpec: { ...container, Mounts } }
  if (!hasOneSlot(spec)) return { ...spec, TaskTemplate }
  const label = impliedDataLabel(spec, { canMove: isCopyable(TaskTemplate) })
  return { ...spec, TaskTemplate, Labels: { ...spec.Labels, ...label } }
}

async function readVolumes(
  { clock, images, log }: ApiComponents,
  { TaskTemplate: template }: ServiceSpec,
  { signal }: ApiRequest,
): Promise<readonly string[] | undefined> {
  const { Image: image } = template.ContainerSpec
  using limit = deadline(clock, RESOLVE_TIMEOUT_MS, `image ${image}`, signal)
  try {
    return await images.volumes(image, lookupOptions(template, limit.signal))
  } catch (error) {
    if (signal.aborted || !isUnresolvedError(error)) throw error
    log.debug({ image, err: error }, 'failed to read the volumes of an image')
    return undefined
  }
}

function withName(spec: ServiceSpec, mount: MountSpec): MountSpec {
  // The files that travel with a deployment are unpacked again for each task.
  if (mount.Type !== 'volume' || mount.Source || isComposeMount(mount)) return mount
  const Labels = { ...mount.VolumeOptions?.Labels, [STACK_LABEL]: spec.Labels?.[STACK_LABEL] ?? '' }
  return {
    ...mount,
    Source: volumeName(spec, mount),
    VolumeOptions: { ...mount.VolumeOptions, Labels },
  }
}

/** Each replica has its own volume. */
function volumeName({ Name }: ServiceSpec, { Target }: MountSpec): string {
  return `${Name}-${hash('sha256', posix.resolve('/', Target)).slice(0, 8)}-{{.Task.Slot}}`
}
