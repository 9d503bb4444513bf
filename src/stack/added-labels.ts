/** Tells the `skein.*` labels that an operator has added to a service from those of its file. */
import { nameList, shellWord } from '../base/wording.ts'
import { PUBLISH_LABEL } from '../store/specs/published-addresses.ts'
import { VOLUMES_LABEL } from '../store/specs/service-labels.ts'
import { PROJECT_LABEL, type Labels, type ServiceSpec } from '../store/specs/spec.ts'
import { NETWORK_OWNER_LABEL } from '../store/specs/single-host.ts'

const PROTECTS_DATA = /^skein\.(?:backup|standby|volumes)(?:\.|$)/

const NAMES_MAX = 10

export function skeinLabels(labels: Labels = {}, except: Labels = {}): Labels {
  const entries = Object.entries(labels)
  return Object.fromEntries(entries.filter(([key]) => key.startsWith('skein.') && !(key in except)))
}

/**
 * Returns the labels of `current` that neither the file's spec nor the last deployment has set.
 * `owned` is undefined if no deployment is on record. The origin of a label is then unknown, and
 * only those that protect data count.
 */
export function addedLabels(
  file: ServiceSpec,
  current: ServiceSpec | undefined,
  owned: Labels | undefined,
): Labels {
  const isAdded = ([key, value]: readonly [string, string]): boolean => {
    // These labels describe the ports and the networks, which belong to the file.
    if (key === PUBLISH_LABEL || key === NETWORK_OWNER_LABEL) return false
    if (owned !== undefined) return owned[key] !== value
    return PROTECTS_DATA.test(key) && !(key === VOLUMES_LABEL && isImplied(file, value))
  }
  return Object.fromEntries(
    Object.entries(skeinLabels(current?.Labels, file.Labels)).filter(isAdded),
  )
}

/** Whether an earlier `skein deploy` has probably chosen this value of `skein.volumes`. */
function isImplied({ Labels: labels = {}, Mode: mode }: ServiceSpec, value: string): boolean {
  if (labels[PROJECT_LABEL] === undefined || (mode?.Replicated?.Replicas ?? 1) > 1) return false
  return value === 'pin' || Object.keys(labels).some((key) => key.startsWith(`${VOLUMES_LABEL}.`))
}

/** Returns the warning about a service's added labels, if they need one. */
export function addedLabelWarning(
  service: string,
  added: Labels,
  { areKept, isRecorded }: { readonly areKept: boolean; readonly isRecorded: boolean },
): string | undefined {
  const keys = Object.keys(added).toSorted()
  if (keys.length === 0 || (areKept && isRecorded)) return undefined
  const subject = `labels that are not in the file: ${nameList(keys, NAMES_MAX)}`
  if (!areKept)
    return `Warning: service ${service} loses ${subject}. To keep them, add them under deploy.labels.`
  const flags = keys.map((key) => shellWord(key)).join(' --label-rm ')
  return (
    `Warning: service ${service} keeps ${subject}. They protect its data. To remove them: ` +
    `skein service update --label-rm ${flags} ${service}`
  )
}
