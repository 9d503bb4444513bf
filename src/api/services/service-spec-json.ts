/**
 * Specs of services as Docker's API shows them: as they came, with what dockerd adds to each, and
 * without what is the swarm's own. What clients send back unchanged is no change.
 * Source: `npm run compare`, 258; moby `daemon/cluster/convert/service.go`.
 */
import { isDeepStrictEqual } from 'node:util'
import { isRecord } from '../../store/plain-value.ts'
import type { ServiceSpec, TaskSpec, UpdateConfig } from '../../store/specs/spec.ts'

/** What dockerd fills in where an update configuration is given, and says nothing of it. */
const UPDATE_ADDED: UpdateConfig = {
  Parallelism: 0,
  FailureAction: 'pause',
  MaxFailureRatio: 0,
  Order: 'stop-first',
}

/** The spec as clients see it. */
export function specJson(spec: ServiceSpec): object {
  const { TaskTemplate: template, UpdateConfig, RollbackConfig, ...rest } = spec
  return {
    ...rest,
    Labels: spec.Labels ?? {},
    TaskTemplate: { ...templateJson(template), Runtime: template.Runtime ?? 'container' },
    ...(UpdateConfig && { UpdateConfig: { ...UPDATE_ADDED, ...UpdateConfig } }),
    ...(RollbackConfig && { RollbackConfig: { ...UPDATE_ADDED, ...RollbackConfig } }),
    ...(spec.EndpointSpec && { EndpointSpec: { Mode: 'vip', ...spec.EndpointSpec } }),
  }
}

/** A template as clients see it, also that of a task. */
export function templateJson(template: TaskSpec): object {
  const { ImagePlatforms: _platforms, ForceUpdate: count = 0, RestartPolicy, ...own } = template
  return {
    ...own,
    ContainerSpec: containerJson(own.ContainerSpec),
    ...(RestartPolicy && {
      RestartPolicy: { Condition: 'any', MaxAttempts: 0, ...RestartPolicy },
    }),
    ForceUpdate: typeof count === 'string' ? rawJson(count) : count,
  }
}

function containerJson(spec: TaskSpec['ContainerSpec']): object {
  const { Privileges } = spec
  return {
    Isolation: 'default',
    ...spec,
    ...(Privileges && {
      Privileges: { CredentialSpec: null, SELinuxContext: null, ...Privileges },
    }),
  }
}

/** The spec that a client asks for, in which what it was shown of `stored` means `stored`. */
export function asStored(asked: ServiceSpec, stored: ServiceSpec): ServiceSpec {
  return restored(asked, specJson(stored), stored) as ServiceSpec
}

function restored(asked: unknown, shown: unknown, stored: unknown): unknown {
  if (isDeepStrictEqual(asked, shown)) return stored
  if (!isRecord(asked) || !isRecord(shown)) return asked
  const before = isRecord(stored) ? stored : {}
  const members = Object.entries(asked).map(([name, value]) => {
    return [name, restored(value, shown[name], before[name])] as const
  })
  return Object.fromEntries(members.filter(([, value]) => value !== undefined))
}

/** A number by its digits. The library's types do not know `JSON.rawJSON` yet. */
function rawJson(digits: string): unknown {
  return (JSON as unknown as { rawJSON(text: string): unknown }).rawJSON(digits)
}
