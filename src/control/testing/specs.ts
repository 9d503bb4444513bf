/** Helpers that build specs and inspect tasks in control plane tests. */
import { LATEST_FORMAT } from '../../store/format.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { PARTITION_LABEL } from '../../store/specs/partition-contract.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Labels, MountSpec, ServiceSpec } from '../../store/specs/spec.ts'

/** One second in nanoseconds, the unit of durations in specs. */
export const SECOND_NS = 1_000_000_000

/** Returns `spec` with these task template fields replaced. */
export function withTemplate(
  spec: ServiceSpec,
  fields: Partial<ServiceSpec['TaskTemplate']>,
): ServiceSpec {
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ...fields } }
}

/** Returns `spec` with the image `name`. */
export function withImage(spec: ServiceSpec, name: string): ServiceSpec {
  const { Mounts } = spec.TaskTemplate.ContainerSpec
  return withTemplate(spec, { ContainerSpec: { Image: name, ...withoutUndefined({ Mounts }) } })
}

/** Returns `spec` with this partition contract, and with an update order that allows it. */
export function withContract(spec: ServiceSpec, value: string): ServiceSpec {
  const UpdateConfig = { ...spec.UpdateConfig, Order: 'stop-first' } as const
  return { ...spec, Labels: { ...spec.Labels, [PARTITION_LABEL]: value }, UpdateConfig }
}

/** Returns a mount of the named volume `name`. */
export function volume(name: string, Options?: Labels): MountSpec {
  const options = Options === undefined ? {} : { VolumeOptions: { DriverConfig: { Options } } }
  return { Type: 'volume', Source: name, Target: '/data', ...options }
}

/** Returns `spec` with these mounts. */
export function withMounts(spec: ServiceSpec, ...Mounts: readonly MountSpec[]): ServiceSpec {
  return withTemplate(spec, { ContainerSpec: { ...spec.TaskTemplate.ContainerSpec, Mounts } })
}

/** Returns the tasks' slot numbers in ascending order. */
export function slots(tasks: readonly Task[]): number[] {
  return tasks.map((task) => task.slot).toSorted((a, b) => a - b)
}

/** Counts the tasks on each node. */
export function perNode(tasks: readonly Task[]): Record<string, number> {
  const counts: Record<string, number> = {}
  for (const task of tasks) counts[task.nodeId] = (counts[task.nodeId] ?? 0) + 1
  return counts
}

/** The two cases in which a stop-first update stops a task before it prepares the replacement. */
export const WITHOUT_HANDOVERS = [
  {
    when: 'with download-first off',
    format: LATEST_FORMAT,
    labels: { 'skein.download-first': 'off' },
  },
  { when: 'in format 3', format: 3, labels: {} },
] as const
