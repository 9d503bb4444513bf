/** Describes the access to its nodes that a service gains. */
import { deviceOptions } from '../store/specs/device-options.ts'
import { hostExposures, kernelOptions } from '../store/specs/kernel-options.ts'
import { relabellingOf } from '../store/specs/relabel-options.ts'
import { ORDINARY_RUNTIMES, RUNTIME_LABEL } from '../store/specs/run-options.ts'
import type { ContainerSpec, ServiceSpec } from '../store/specs/spec.ts'
import { USERNS_LABEL } from '../store/specs/user-namespace.ts'

/**
 * Announces what a deployment newly grants to a service. `docker stack` and earlier releases ignore
 * these keys, so a stack file may have had them for years without any effect.
 */
export function grantNotices(next: ServiceSpec, current: ServiceSpec | undefined): string[] {
  const before = new Set(current && grants(current))
  return grants(next)
    .filter((grant) => !before.has(grant))
    .map((grant) => `Service ${next.Name} will ${grant}`)
}

function grants({ Labels: labels = {}, TaskTemplate: template }: ServiceSpec): string[] {
  const { isPrivileged = false, devices = [], deviceRules = [] } = deviceOptions(labels)
  const runtime = labels[RUNTIME_LABEL]
  return [
    ...(isPrivileged ? ['be privileged, with full access to its nodes'] : []),
    ...devices.map(({ source }) => `get the device ${source}, and run only on nodes that have it`),
    ...deviceRules.map((rule) => `be allowed to use the devices that match "${rule}"`),
    ...hostExposures(kernelOptions(labels)).map(({ subject }) => `get ${subject}`),
    ...(runtime === undefined ? [] : [runtimeGrant(runtime)]),
    ...(labels[USERNS_LABEL] === 'host' ? ['run without a user namespace on every node'] : []),
    ...selinuxGrants(template.ContainerSpec).map((grant) => `${grant} on nodes that use SELinux`),
  ]
}

function selinuxGrants(container: ContainerSpec): string[] {
  const { Disable: isDisabled, Type: type } = container.Privileges?.SELinuxContext ?? {}
  return [
    ...(isDisabled === true ? ['run unconfined'] : []),
    ...(type ? [`run with the type ${type}`] : []),
    ...Object.keys(relabellingOf(container)).map((path) => `relabel the files mounted at ${path}`),
  ]
}

function runtimeGrant(runtime: string): string {
  return ORDINARY_RUNTIMES.includes(runtime)
    ? 'run only in ordinary containers, never in a sandbox'
    : `run only on nodes that have the runtime "${runtime}"`
}
