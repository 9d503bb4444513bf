/** Builds the spec that a deployment gives a service, from the file's spec and the current one. */
import { isDeepStrictEqual } from 'node:util'
import type { DesiredService, DesiredStack } from '../api/stacks/deployment-json.ts'
import { IMAGE_LABEL } from '../compose/stack-names.ts'
import { withFileIds } from '../store/specs/file-references.ts'
import type { Labels, ServiceSpec } from '../store/specs/spec.ts'
import { addedLabels } from './added-labels.ts'
import { editedSpec } from './edits/edited-spec.ts'
import type { FileKind } from './steps.ts'

export interface SpecSources {
  readonly desired: DesiredStack
  /** The IDs of secrets and configs by name. Those that do not exist yet are missing. */
  readonly ids: Readonly<Record<FileKind, ReadonlyMap<string, string>>>
  readonly ownedLabels: Readonly<Record<string, Labels>>
}

/** Returns `current` itself if only edits are deployed, and it has none. @throws PathError */
export function nextSpec(
  { desired, ids, ownedLabels }: SpecSources,
  service: DesiredService,
  current: ServiceSpec | undefined,
): ServiceSpec {
  const { Key: key, Name: name, Spec: file, Base: base } = service
  const kept = desired.KeepsLabels ? addedLabels(file, current, ownedLabels[name]) : {}
  let spec = withIds(
    { ...file, Labels: { ...service.DefaultLabels, ...kept, ...file.Labels } },
    ids,
  )
  if (desired.EditedFrom !== undefined)
    spec = editedSpec(key, { base: base && withIds(base, ids), edited: spec, current })
  if (current === undefined || spec === current) return spec
  const [own = 0, deployed = 0] = [file, current].map((each) => each.TaskTemplate.ForceUpdate)
  // A client that has sent local edits asks for a restart with a higher count.
  const ForceUpdate = desired.Compose && BigInt(own) > BigInt(deployed) ? own : deployed
  spec = withCurrentScale({ ...spec, TaskTemplate: { ...spec.TaskTemplate, ForceUpdate } }, current)
  const isSameImage = spec.Labels?.[IMAGE_LABEL] === current.Labels?.[IMAGE_LABEL]
  return service.KeepsImage && isSameImage ? withCurrentImage(spec, current, desired) : spec
}

function withIds(spec: ServiceSpec, ids: SpecSources['ids']): ServiceSpec {
  const { TaskTemplate: template } = spec
  const ContainerSpec = withFileIds(
    template.ContainerSpec,
    ({ kind, name }) => ids[`${kind}s`].get(name) ?? '',
  )
  return { ...spec, TaskTemplate: { ...template, ContainerSpec } }
}

/** Keeps the current number of replicas if the stack file does not specify one. */
function withCurrentScale(spec: ServiceSpec, { Mode: current = {} }: ServiceSpec): ServiceSpec {
  const isKept = (['Replicated', 'ReplicatedJob'] as const).some(
    (mode) => current[mode] !== undefined && isDeepStrictEqual(spec.Mode?.[mode], {}),
  )
  return isKept ? { ...spec, Mode: current } : spec
}

/** Carries over the image's digest, and its platforms unless a Compose file specifies them. */
function withCurrentImage(
  { TaskTemplate: template, ...spec }: ServiceSpec,
  { TaskTemplate: current }: ServiceSpec,
  desired: DesiredStack,
): ServiceSpec {
  const Platforms = desired.Compose ? undefined : current.Placement?.Platforms
  const ContainerSpec = { ...template.ContainerSpec, Image: current.ContainerSpec.Image }
  const Placement = { ...template.Placement, ...(Platforms && { Platforms }) }
  return { ...spec, TaskTemplate: { ...template, ContainerSpec, Placement } }
}
