/** The label that lists the services for which scheduled runs, or a service's sites, wait. */
import { unquoted } from './job-schedule.ts'
import type { Labels } from './spec.ts'

export const AFTER_LABEL = 'skein.schedule.after'

export interface JobDependency {
  readonly name: string
  /** Whether the service must have completed. Otherwise it must be running. */
  readonly mustComplete: boolean
}

/** Returns the reason if the value is invalid. */
export function parseJobDependencies(value: string): JobDependency[] | string {
  const dependencies: JobDependency[] = []
  for (const entry of unquoted(value).match(/[^,]+/g) ?? []) {
    const [, name, suffix] = /^([\w.-]+)(:completed)?$/.exec(entry.trim()) ?? []
    if (name === undefined) return 'expected service names, such as "db,migrate:completed"'
    dependencies.push({ name, mustComplete: suffix !== undefined })
  }
  return dependencies
}

/** An invalid label, which only an older release can store, counts as empty. */
export function jobDependencies(labels: Labels = {}): readonly JobDependency[] {
  const parsed = parseJobDependencies(labels[AFTER_LABEL] ?? '')
  return typeof parsed === 'string' ? [] : parsed
}

export function dependencyLabels(dependencies: readonly JobDependency[]): Labels {
  const entries = dependencies.map(({ name, mustComplete }) =>
    mustComplete ? `${name}:completed` : name,
  )
  return entries.length === 0 ? {} : { [AFTER_LABEL]: entries.toSorted().join(',') }
}
