/**
 * Describes a running stack as a stack file without secrets. The file is meant to be edited and
 * posted together with its original text, so it need not be complete (`spec-merge.ts`).
 *
 * The placeholder for a secret is a required variable, which the daemon sets only for such an edit.
 * A copy that is deployed in any other way therefore fails, instead of overwriting passwords.
 */
import { UNCHANGED_VARIABLE, type StackDefinitionJson } from '../../api/stacks/stack-json.ts'
import { SwarmError } from '../../base/errors.ts'
import { isEmpty, isRecord } from '../../base/json.ts'
import { byName } from '../../base/wording.ts'
import { filterQuery, type SwarmApi } from '../../client/swarm-api.ts'
import { nameInSwarm } from '../../compose/stack-names.ts'
import { HIDDEN } from '../../http/callers.ts'
import { anchoredPathOf, archiveOf } from '../../store/specs/compose-mounts.ts'
import { PROJECT_LABEL, type MountSpec, type ServiceSpec } from '../../store/specs/spec.ts'
import { stackFilters } from '../objects.ts'
import { Declarations, isEditable } from '../../compose/sections/declarations.ts'
import { serviceSection } from '../../compose/sections/service-section.ts'
import { isGroupAnchor } from '../../store/specs/single-host.ts'

/** The sections in which values are masked with asterisks. */
const MASKED_SECTIONS: ReadonlySet<string> = new Set(['environment', 'driver_opts'])
const MASK = /\*{6,}/g

/** @throws NOT_FOUND, ApiError */
export async function describeStack(api: SwarmApi, name: string): Promise<StackDefinitionJson> {
  const [services, networks] = await Promise.all([
    api.services(filterQuery(stackFilters(name))),
    api.networks(),
  ])
  if (services.length === 0) throw new SwarmError('NOT_FOUND', `stack ${name} has no services`)
  const specs = services.map(({ Spec }) => Spec).toSorted((a, b) => byName(a.Name, b.Name))
  const declarations = new Declarations(name, new Map(networks.map(({ Id, Name }) => [Id, Name])))
  const sections = specs.flatMap((spec) => {
    const key = keyOf(name, spec)
    if (key === undefined) return []
    return [[key, serviceSection(spec, declarations.referencesOf(key, spec), HIDDEN)] as const]
  })
  const file = { services: Object.fromEntries(sections), ...declarations.sections() }
  return {
    Content: JSON.stringify(toTemplate(file)),
    Omitted: specs.flatMap((spec) => {
      const Settings =
        keyOf(name, spec) === undefined
          ? ['the whole service, because a stack file cannot have its name']
          : omittedSettings(spec)
      return Settings.length === 0 ? [] : [{ Service: spec.Name, Settings }]
    }),
    Compose: specs.some(({ Labels }) => Labels?.[PROJECT_LABEL] !== undefined),
  }
}

/** Returns the service's name in the file, if it can have one. */
function keyOf(stack: string, { Name }: ServiceSpec): string | undefined {
  const key = Name.slice(nameInSwarm(stack, '').length)
  return nameInSwarm(stack, key) === Name && /^(?!x-)[\w.-]+$/.test(key) ? key : undefined
}

function omittedSettings({ TaskTemplate: template, Mode }: ServiceSpec): string[] {
  const { Mounts = [], Privileges = {} } = template.ContainerSpec
  const job = Mode?.ReplicatedJob
  return [
    ...Mounts.flatMap(omittedMountSettings),
    ...(Object.values(Privileges).every(isEmpty) ? [] : ['its security options']),
    ...(isEmpty(template.Placement?.Platforms) ? [] : ['its platforms']),
    ...(job?.MaxConcurrent === job?.TotalCompletions ? [] : ['its number of tasks']),
  ]
}

function omittedMountSettings(mount: MountSpec): string[] {
  const { Target, TmpfsOptions, BindOptions: bind = {} } = mount
  if (isGroupAnchor(mount.Source)) return ['its tie to the node of other services']
  const hostPath = anchoredPathOf(mount)
  if (hostPath !== undefined) return [`its tie to the node that has ${hostPath}`]
  if (archiveOf(mount) !== undefined) return [`the local files at ${Target}`]
  if (!isEditable(mount)) return [`the mount at ${Target}`]
  const recursion = [bind.NonRecursive, bind.ReadOnlyNonRecursive, bind.ReadOnlyForceRecursive]
  const isComplete = [TmpfsOptions?.Options, ...recursion].every(isEmpty)
  return isComplete ? [] : [`some options of the mount at ${Target}`]
}

/** Escapes the dollar signs in values, and replaces the masks. Keys are not interpolated. */
function toTemplate(value: unknown, path: readonly string[] = []): unknown {
  if (Array.isArray(value)) return value.map((item) => toTemplate(item))
  if (isRecord(value)) {
    const entries = Object.entries(value)
    return Object.fromEntries(entries.map(([key, item]) => [key, toTemplate(item, [...path, key])]))
  }
  if (typeof value !== 'string') return value
  const escaped = value.split('$').join('$$')
  const isMasked = MASKED_SECTIONS.has(path.at(-2) ?? '')
  return isMasked ? escaped.replaceAll(MASK, () => `\${${UNCHANGED_VARIABLE}?}`) : escaped
}
