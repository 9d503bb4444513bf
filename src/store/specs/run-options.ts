/**
 * Settings of a task that Docker's service API has no fields for. Users write them as service
 * labels. The API parses the labels into the task template, so a change rolls out and rolls back
 * like any other, and a node can restart a task without its service.
 */
import { posix } from 'node:path'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Features } from '../features.ts'
import { deviceOptions } from './device-options.ts'
import { kernelOptions } from './kernel-options.ts'
import type { Labels, RunOptions, ServiceSpec } from './spec.ts'
import { identityPath } from './spiffe-id.ts'
import { USERNS_LABEL, parseUsernsMode } from './user-namespace.ts'
import { NETWORK_OWNER_LABEL } from './single-host.ts'

/** Names the runtime that runs the service's tasks, such as `containerd`. */
export const RUNTIME_LABEL = 'skein.runtime'

/** With the value `on`, the service's tasks get a SPIFFE identity through the Workload API. */
export const IDENTITY_LABEL = 'skein.identity'

/** Where such a task finds the directory with its socket. */
export const WORKLOAD_API_MOUNT = '/run/spiffe'

export const RUNTIME_NAME_FORM = 'the name of a runtime in lower case, such as "containerd"'

/** Clients use these names for an ordinary container, whichever runtime a node has. */
export const ORDINARY_RUNTIMES: readonly string[] = ['runc', 'crun', 'io.containerd.runc.v2']

/** Whether `name` can be the name of a runtime. */
export function isRuntimeName(name: string): boolean {
  return /^[a-z0-9][a-z0-9_.-]{0,62}$/.test(name)
}

/** Sets `RunOptions` from the spec's labels, replacing any value that a client has sent. */
export function withRunOptions(spec: ServiceSpec, available: Features): ServiceSpec {
  const { RunOptions: _sent, ...template } = spec.TaskTemplate
  const labels = spec.Labels ?? {}
  const identity = labels[IDENTITY_LABEL] === 'on' ? identityPath(spec) : undefined
  const kernel = available.kernelOptions ? kernelOptions(labels) : {}
  const networkOwner = available.singleHost ? labels[NETWORK_OWNER_LABEL] : undefined
  const options = available.runOptions
    ? withoutUndefined({ ...parseRunOptions(labels), ...kernel, identity, networkOwner })
    : {}
  const isEmpty = Object.keys(options).length === 0
  return { ...spec, TaskTemplate: isEmpty ? template : { ...template, RunOptions: options } }
}

/** Returns the problem if a mount, secret or config would be in the directory of the socket. */
export function socketMountProblem({ TaskTemplate: template }: ServiceSpec): string | undefined {
  if (template.RunOptions?.identity === undefined) return undefined
  const { Mounts = [], Secrets = [], Configs = [] } = template.ContainerSpec
  const target = [
    ...Mounts.map(({ Target }) => Target),
    ...[...Secrets, ...Configs].map(({ File }) => File?.Name ?? ''),
  ].find((path) => posix.normalize(`${path}/`).startsWith(`${WORKLOAD_API_MOUNT}/`))
  if (target === undefined) return undefined
  return `the target ${target} is reserved for the Workload API (${IDENTITY_LABEL}=on); use another path`
}

/** Skips invalid values, which only a release that did not know the label can have stored. */
export function parseRunOptions(labels: Labels): RunOptions {
  const runtime = labels[RUNTIME_LABEL]
  return withoutUndefined({
    runtime: runtime !== undefined && isRuntimeName(runtime) ? runtime : undefined,
    userns: parseUsernsMode(labels[USERNS_LABEL]),
    ...deviceOptions(labels),
  })
}
