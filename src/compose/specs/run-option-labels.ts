/** Converts the keys of a service that Docker's API has no fields for to `skein.*` labels. */
import {
  DEVICES_LABEL,
  DEVICE_RULES_LABEL,
  PRIVILEGED_LABEL,
} from '../../store/specs/device-options.ts'
import { RUNTIME_LABEL } from '../../store/specs/run-options.ts'
import type { Labels } from '../../store/specs/spec.ts'
import { USERNS_LABEL } from '../../store/specs/user-namespace.ts'
import { PathError, type Path } from '../errors.ts'
import type { Service } from '../schema.ts'

const KEYS = [
  ['devices', DEVICES_LABEL],
  ['device_cgroup_rules', DEVICE_RULES_LABEL],
  ['privileged', PRIVILEGED_LABEL],
  ['runtime', RUNTIME_LABEL],
  ['userns_mode', USERNS_LABEL],
] as const

/** @throws PathError if `deploy.labels` gives one of the labels another value */
export function runOptionLabels(service: Service, path: Path): Labels {
  const labels: Record<string, string> = {}
  for (const [key, label] of KEYS) {
    const setting = service[key]
    if (setting === undefined) continue
    const value = [setting].flat().join(',')
    if ((service.deploy?.labels?.[label] ?? value) !== value) {
      throw new PathError([...path, key], `conflicts with ${label} in deploy.labels; remove one`)
    }
    // A label that changes nothing would still be refused by a swarm with older nodes.
    if (setting !== false && value !== '') labels[label] = value
  }
  return labels
}
