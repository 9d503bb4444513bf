/**
 * Converts service specs to Docker's API format: as submitted, plus the defaults that dockerd adds,
 * minus Skein's internal fields. A spec that a client sends back unmodified does not count as a
 * change. Source: `npm run compare`, 258; moby `daemon/cluster/convert/service.go`.
 */
import { isDeepStrictEqual } from 'node:util'
import { jobSize } from '../../control/model/service-mode.ts'
import { isRecord } from '../../store/plain-value.ts'
import type { ServiceSpec, TaskSpec, UpdateConfig } from '../../store/specs/spec.ts'

/** The values that dockerd fills in for omitted fields of an update config. */
const DOCKER_UPDATE_DEFAULTS: UpdateConfig = {
  Parallelism: 0,
  FailureAction: 'pause',
  MaxFailureRatio: 0,
  Order: 'stop-first',
}

export function specJson(spec: ServiceSpec): ServiceSpec {
  const { TaskTemplate: template, UpdateConfig, RollbackConfig, ...rest } = spec
  return {
    ...rest,
    Labels: spec.Labels ?? {},
    ...(spec.Mode?.ReplicatedJob && { Mode: { ReplicatedJob: jobJson(spec) } }),
    TaskTemplate: { ...templateJson(template), Runtime: template.Runtime ?? 'container' },
    ...(UpdateConfig && { UpdateConfig: { ...DOCKER_UPDATE_DEFAULTS, ...UpdateConfig } }),
    ...(RollbackConfig && { RollbackConfig: { ...DOCKER_UPDATE_DEFAULTS, ...RollbackConfig } }),
    ...(spec.EndpointSpec && { EndpointSpec: { Mode: 'vip', ...spec.EndpointSpec } }),
  }
}

/** The docker CLI crashes on a job that lacks either number. */
function jobJson(spec: ServiceSpec) {
  const { concurrent, completions } = jobSize(spec)
  return { MaxConcurrent: concurrent, TotalCompletions: completions }
}

/** Formats the task template of a service or a task. */
export function templateJson(template: TaskSpec): TaskSpec {
  const { ImagePlatforms: _platforms, ImageLookup: _lookup, ...withOptions } = template
  const { RunOptions: _options, ...visible } = withOptions
  const { ForceUpdate: count = 0, RestartPolicy, ...rest } = visible
  return {
    ...rest,
    ContainerSpec: containerJson(rest.ContainerSpec),
    ...(RestartPolicy && {
      RestartPolicy: { Condition: 'any', MaxAttempts: 0, ...RestartPolicy },
    }),
    ForceUpdate: typeof count === 'string' ? rawJson(count) : count,
  }
}

function containerJson(spec: TaskSpec['ContainerSpec']) {
  const { Privileges } = spec
  // Docker writes null for these fields, whereas the type of a spec only allows omitting them.
  const unset: object = { CredentialSpec: null, SELinuxContext: null }
  return {
    Isolation: 'default',
    ...spec,
    ...(Privileges && { Privileges: { ...unset, ...Privileges } }),
  }
}

/**
 * Maps the parts of `requested` that the client read and left unchanged back to their stored form.
 */
export function toStoredForm(requested: ServiceSpec, stored: ServiceSpec): ServiceSpec {
  const restored = restoreUnchanged(requested, specJson(stored), stored) as ServiceSpec
  // A job's default total follows its concurrency, so it cannot be dropped when that changes.
  const isSameSize = isDeepStrictEqual(jobSize(restored), jobSize(requested))
  return isSameSize ? restored : { ...restored, Mode: requested.Mode ?? {} }
}

/**
 * Keeps the swap settings that an update omits. Clients older than Docker 29 do not know these
 * fields, so even `docker service scale` would remove them and replace every task.
 */
export function withSwapSettings(requested: ServiceSpec, stored: ServiceSpec): ServiceSpec {
  const { Resources: resources } = requested.TaskTemplate
  const { SwapBytes, MemorySwappiness } = stored.TaskTemplate.Resources ?? {}
  const hasMemoryLimit = (resources?.Limits?.MemoryBytes ?? 0) > 0
  const kept = {
    ...(SwapBytes !== undefined && hasMemoryLimit && { SwapBytes }),
    ...(MemorySwappiness !== undefined && { MemorySwappiness }),
  }
  if (Object.keys(kept).length === 0) return requested
  const Resources = { ...kept, ...resources }
  return { ...requested, TaskTemplate: { ...requested.TaskTemplate, Resources } }
}

function restoreUnchanged(requested: unknown, shown: unknown, stored: unknown): unknown {
  if (isDeepStrictEqual(requested, shown)) return stored
  if (!isRecord(requested) || !isRecord(shown)) return requested
  const before = isRecord(stored) ? stored : {}
  const fields = Object.entries(requested).map(([name, value]) => {
    return [name, restoreUnchanged(value, shown[name], before[name])] as const
  })
  return Object.fromEntries(fields.filter(([, value]) => value !== undefined))
}

/** Emits `digits` as a JSON number. TypeScript's types do not include `JSON.rawJSON` yet. */
function rawJson(digits: string): number {
  return (JSON as unknown as { rawJSON(text: string): number }).rawJSON(digits)
}
