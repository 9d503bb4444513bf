/** Compares the devices that tasks need with those that nodes have reported. */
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

/** Whether the task is privileged, or has devices or device cgroup rules. */
export function needsHostAccess({ RunOptions: options = {} }: Selection): boolean {
  return options.isPrivileged === true || (options.devices ?? options.deviceRules) !== undefined
}

/**
 * Whether a runtime can give a task devices and privileges. A plain process has no /dev of its own,
 * and a sandbox has its own kernel.
 */
export function offersHostAccess({ isolation }: Pick<RuntimeReport, 'isolation'>): boolean {
  return isolation === 'container'
}

/** Completes the sentence "the runtime cannot …" for a task that needs host access. */
export function hostAccessText({ RunOptions: options }: Selection): string {
  return options?.isPrivileged === true ? 'run privileged tasks' : 'pass devices to tasks'
}

/** Returns `device A` or `devices A, B`. */
export function devicesText(paths: readonly string[]): string {
  return `${paths.length === 1 ? 'device' : 'devices'} ${paths.join(', ')}`
}
