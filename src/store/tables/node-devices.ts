/** Compares the devices that tasks need with those that nodes have reported. */
import { hostExposures } from '../specs/kernel-options.ts'
import type { TaskSpec } from '../specs/spec.ts'
import type { NodeDescription, RuntimeReport } from './nodes.ts'

type Selection = Pick<TaskSpec, 'RunOptions'>

/** Returns the distinct host paths of a task's devices. */
export function devicePaths({ RunOptions: options }: Selection): string[] {
  return [...new Set(options?.devices?.map(({ source }) => source))]
}

/** Returns the paths of the task's devices that the node has not reported. */
export function missingDevices(spec: Selection, { devices = [] }: NodeDescription): string[] {
  return devicePaths(spec).filter((path) => !devices.includes(path))
}

/** Whether the task is privileged, or has devices, host namespaces or a Workload API socket. */
export function needsHostAccess({ RunOptions: options }: Selection): boolean {
  if (options === undefined) return false
  if (hostExposures(options).length > 0) return true
  const { isPrivileged, devices, deviceRules, identity } = options
  return isPrivileged === true || (devices ?? deviceRules ?? identity) !== undefined
}

/**
 * Whether a runtime can give a task devices, privileges and a socket of its own. A plain process
 * has no /dev of its own and reaches other tasks' files through /proc. A sandbox has its own
 * kernel.
 */
export function offersHostAccess({ isolation }: Pick<RuntimeReport, 'isolation'>): boolean {
  return isolation === 'container'
}

/** Completes the sentence "the runtime cannot …" for a task that needs host access. */
export function hostAccessText({ RunOptions: options = {} }: Selection): string {
  if (options.isPrivileged === true) return 'run privileged tasks'
  const [exposure] = hostExposures(options)
  if (exposure !== undefined) return `give tasks ${exposure.subject}`
  const hasDevices = (options.devices ?? options.deviceRules) !== undefined
  return hasDevices ? 'pass devices to tasks' : 'give tasks a private Workload API socket'
}

/** Returns `device A` or `devices A, B`. */
export function devicesText(paths: readonly string[]): string {
  return `${paths.length === 1 ? 'device' : 'devices'} ${paths.join(', ')}`
}
