/** Checks the settings of scheduled backups, so that a mistake is refused before the first run. */
import { SwarmError, invalidArgument, isSwarmError } from '../../base/errors.ts'
import { shellWord } from '../../base/wording.ts'
import { driverOptions, localMounts } from '../../control/model/task-volumes.ts'
import { NOT_UTF8 } from '../../formats/ambiguous-values.ts'
import { decodeText, parseResticSettings } from '../../formats/restic-settings.ts'
import type { ResticSettings } from '../../formats/restic-settings.ts'
import { admissionRules } from '../../policy/admission/admitted-file.ts'
import { enforce } from '../../policy/admission/outcome.ts'
import { traitViolations } from '../../policy/admission/rules.ts'
import { serviceWorkload } from '../../policy/workload.ts'
import { findBackupSecret } from '../../store/backup-secrets.ts'
import {
  BACKUP_KEY_LABEL,
  BACKUP_LABEL,
  BACKUP_LABELS,
  BACKUP_REPOSITORY_LABEL,
  STATE_BACKUP_FLAGS,
  backupSchedule,
  changesBackups,
} from '../../store/specs/backup-labels.ts'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import { CONTENT, type Secret } from '../../store/tables/secrets.ts'
import type { StoreView } from '../../store/view.ts'
import { anchoredPathOf } from '../../store/specs/compose-mounts.ts'

/** The key is not stretched, so it must be too long to guess. */
const KEY_LENGTH_MIN = 20

/** Checks a service's labels, and returns warnings. @throws INVALID_ARGUMENT, PERMISSION_DENIED */
export async function checkServiceBackups(
  store: StoreView,
  spec: ServiceSpec,
  current?: ServiceSpec,
): Promise<string[]> {
  const { Labels: labels = {}, Name: name } = spec
  const subject = `service "${name}"`
  const isChanged = changesBackups(labels, current?.Labels)
  const settings = isChanged ? await checkLabels(store, labels, subject) : undefined
  if (backupSchedule(labels) === undefined) {
    const isIdle = settings !== undefined && labels[BACKUP_LABEL] === undefined
    return isIdle
      ? [
          `no backups are made until you add a schedule with the label ${BACKUP_LABEL}`,
          ...settings.warnings,
        ]
      : []
  }
  const mounts = localMounts(spec.TaskTemplate).filter((mount) => !anchoredPathOf(mount))
  const copied = mounts.filter((mount) => Object.keys(driverOptions(mount)).length === 0)
  const skipped = (spec.TaskTemplate.ContainerSpec.Mounts ?? []).filter((mount) => {
    if (anchoredPathOf(mount) !== undefined) return false
    return mount.Type !== 'tmpfs' && mount.ReadOnly !== true && !copied.includes(mount)
  })
  const rule = 'only named volumes without driver options are backed up'
  if (copied.length === 0 && isChanged)
    throw invalidArgument(`${subject}: label ${BACKUP_LABEL} needs a volume to back up; ${rule}`)
  const { location, warnings = [] } = settings ?? {}
  return [
    ...warnings,
    ...(copied.length === 0 ? [`label ${BACKUP_LABEL} has no effect; ${rule}`] : []),
    ...skipped.map(({ Target }) => `the mount at ${Target} is not backed up; ${rule}`),
    ...(location?.type === 'directory' ? admitDirectory(store, spec, location.path) : []),
  ]
}

/**
 * The daemon writes to a directory repository on a service's behalf, so the policy's rule for bind
 * mounts applies to it. Returns the warnings. @throws PERMISSION_DENIED
 */
export function admitDirectory(store: StoreView, spec: ServiceSpec, path: string): string[] {
  const workload = serviceWorkload(spec)
  const field = `label ${BACKUP_REPOSITORY_LABEL}`
  const trait = { type: 'host-path', field, path, subject: "the repository's directory" } as const
  return enforce(workload, traitViolations(admissionRules(store) ?? {}, workload, [trait]))
}

/** Checks the labels for the state's backups, and returns warnings. @throws INVALID_ARGUMENT */
export async function checkStateBackups(store: StoreView, labels: Labels = {}): Promise<string[]> {
  const settings = await checkLabels(store, labels, 'swarm')
  const key = requireSecret(store, labels, { label: BACKUP_KEY_LABEL, subject: 'swarm' })
  return [...(settings?.warnings ?? []), ...(key ? checkStateKey(key, settings) : [])]
}

/**
 * A restored swarm does not back up its state automatically, because the snapshots of a drill
 * would become the latest ones. Returns the command that schedules the backups as in `saved`.
 */
export function scheduleNotes(store: StoreView, saved: Labels): string[] {
  if (backupSchedule(saved) === undefined || backupSchedule(store.cluster()?.spec.Labels)) return []
  const flags = Object.entries(STATE_BACKUP_FLAGS).flatMap(([label, flag]) => {
    return saved[label] === undefined ? [] : `--${flag} ${shellWord(saved[label])}`
  })
  return [`swarm: to resume the backups of its state, run: skein swarm update ${flags.join(' ')}`]
}

/** Returns the warnings about a secret that describes a repository, and none for any other. */
export function repositoryWarnings(name: string, content: Uint8Array): readonly string[] {
  if (!decodeText(content).includes('RESTIC_REPOSITORY')) return []
  try {
    return parseResticSettings(content, `secret ${name}`).warnings
  } catch (error) {
    // It may be meant for a container's own restic. A backup that names it is refused.
    if (isSwarmError(error, 'INVALID_ARGUMENT')) return []
    throw error
  }
}

/** Checks the new content of a secret, and returns warnings. @throws INVALID_ARGUMENT */
export function checkRotatedSecret(store: StoreView, secret: Secret): readonly string[] {
  const swarmLabels = store.cluster()?.spec.Labels
  const all = [swarmLabels, ...store.list('services').map(({ spec }) => spec.Labels)]
  if (all.some((labels) => findBackupSecret(store, labels)?.id === secret.id)) settingsIn(secret)
  const isKey = findBackupSecret(store, swarmLabels, BACKUP_KEY_LABEL)?.id === secret.id
  return isKey ? checkStateKey(secret) : repositoryWarnings(secret.spec.Name, contentOf(secret))
}

function checkStateKey(secret: Secret, settings?: ResticSettings): string[] {
  const isGarbled = stateKey(secret, settings).includes('\uFFFD')
  return isGarbled ? [`secret ${secret.spec.Name}: the backup key ${NOT_UTF8}`] : []
}

/**
 * Reads the key of the swarm's state. Workers know the repository's password, so it cannot be that.
 * @throws INVALID_ARGUMENT, UNAVAILABLE
 */
export function stateKey(secret: Secret, settings?: ResticSettings): string {
  const key = decodeText(contentOf(secret)).trim()
  const advice = 'create one with: openssl rand -hex 32'
  const subject = `secret ${secret.spec.Name}`
  if (key.length < KEY_LENGTH_MIN || key.includes('\n')) {
    const rule = `a backup key must be one line of at least ${KEY_LENGTH_MIN} characters`
    throw invalidArgument(`${subject}: ${rule}; ${advice}`)
  }
  if (key !== settings?.variables['RESTIC_PASSWORD']) return key
  throw invalidArgument(
    `${subject}: the backup key must differ from the repository's password; ${advice}`,
  )
}

/** @throws INVALID_ARGUMENT */
async function checkLabels(
  store: StoreView,
  labels: Labels,
  subject: string,
): Promise<ResticSettings | undefined> {
  for (const { label, accepts, expected } of BACKUP_LABELS) {
    const value = labels[label]
    if (value !== undefined && !accepts(value))
      throw invalidArgument(`${subject}: label ${label} "${value}" is not ${expected}`)
  }
  const expression = backupSchedule(labels)
  if (expression !== undefined) {
    const { parseCron } = await import('../../formats/cron.ts')
    const parsed = parseCron({ expression, timezone: 'UTC' })
    if (typeof parsed === 'string')
      throw invalidArgument(
        `${subject}: label ${BACKUP_LABEL} "${expression}" is invalid: ${parsed}`,
      )
  }
  const secret = requireSecret(store, labels, { label: BACKUP_REPOSITORY_LABEL, subject })
  return secret && settingsIn(secret)
}

/** Returns undefined if the label is absent and not needed. @throws INVALID_ARGUMENT */
function requireSecret(
  store: StoreView,
  labels: Labels,
  { label, subject }: { readonly label: string; readonly subject: string },
): Secret | undefined {
  const secret = findBackupSecret(store, labels, label)
  const name = labels[label]
  if (secret !== undefined || (name ?? backupSchedule(labels)) === undefined) return secret
  const setting = subject === 'swarm' ? `--${STATE_BACKUP_FLAGS[label]}` : `label ${label}`
  if (name === undefined) throw invalidArgument(`${subject}: scheduled backups need ${setting}`)
  const advice = `create it with: skein secret create ${shellWord(name)} FILE`
  throw invalidArgument(`${subject}: ${setting}: secret ${name} not found; ${advice}`)
}

function settingsIn(secret: Secret): ResticSettings {
  return parseResticSettings(contentOf(secret), `secret ${secret.spec.Name}`)
}

function contentOf({ spec, [CONTENT]: content }: Secret): Uint8Array {
  if (content !== undefined) return content
  const message = `secret ${spec.Name}: this manager does not have its key yet; try again`
  throw new SwarmError('UNAVAILABLE', message)
}
