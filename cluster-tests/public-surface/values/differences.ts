/** Compares two sets of normalised answers. */
import { fieldPath, isObject } from './normalise.ts'

/** Objects whose keys are data. A new key in one of these is a changed value, not a new field. */
const MAPS = /\.(?:Containers|Labels|Networks|Options|\w*Ports|PortBindings|Volumes)$/

/** Lists each changed or removed value as `PATH: OLD -> NEW`. Added fields are not listed. */
export function listDifferences(recorded: unknown, current: unknown, path = ''): string[] {
  if (Array.isArray(recorded) && Array.isArray(current)) {
    return Array.from({ length: Math.max(recorded.length, current.length) }, (_, index) =>
      listDifferences(recorded[index], current[index], `${path}[${index}]`),
    ).flat()
  }
  if (isObject(recorded) && isObject(current)) {
    const keys = Object.keys(MAPS.test(path) ? { ...recorded, ...current } : recorded)
    return keys.flatMap((key) => listDifferences(recorded[key], current[key], fieldPath(path, key)))
  }
  if (recorded === current) return []
  return [`${path}: ${JSON.stringify(recorded)} -> ${JSON.stringify(current)}`]
}
