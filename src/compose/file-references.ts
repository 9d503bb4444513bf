/** Converts a service's secrets and configs to the references that the API expects. */
import { BACKUP_REPOSITORY_LABEL } from '../store/specs/backup-labels.ts'
import { unquoted } from '../store/specs/job-schedule.ts'
import type { ConfigReference, FileTarget, SecretReference } from '../store/specs/spec.ts'
import type { Stack } from './load.ts'
import { PathError, type Path } from './errors.ts'
import type { Service } from './schema.ts'
import type { FileReference } from './service-schema.ts'
import { objectName } from './stack-names.ts'
import { ownValue } from '../base/reserved-key.ts'

/** The inputs needed to build the specs of a stack's services. */
export interface StackContext {
  readonly stack: Stack
  /** The stack's name. */
  readonly name: string
  /** IDs keyed by the object's name in the swarm. */
  readonly secrets: ReadonlyMap<string, string>
  readonly configs: ReadonlyMap<string, string>
}

/** A reference to either a secret or a config. */
interface Reference {
  readonly id: string
  readonly name: string
  readonly file: FileTarget
}

/** Files are world-readable by default. */
const MODE_DEFAULT = 0o444

/** @throws PathError if a secret is missing from the stack or the swarm */
export function secretReferences(
  { secrets = [] }: Service,
  context: StackContext,
  path: Path,
): SecretReference[] {
  return buildReferences(secrets, 'secrets', { context, path }).map(({ id, name, file }) => ({
    File: file,
    SecretID: id,
    SecretName: name,
  }))
}

/** @throws PathError if a config is missing from the stack or the swarm */
export function configReferences(
  { configs = [], credential_spec: credentials }: Service,
  context: StackContext,
  path: Path,
): (ConfigReference & { readonly Runtime?: object })[] {
  const files = buildReferences(configs, 'configs', { context, path }).map(
    ({ id, name, file }) => ({
      File: file,
      ConfigID: id,
      ConfigName: name,
    }),
  )
  if (credentials?.config === undefined) return files
  const { id, name } = resolveSecretOrConfig(credentials.config, 'configs', {
    context,
    path: [...path, 'credential_spec', 'config'],
  })
  return [...files, { Runtime: {}, ConfigID: id, ConfigName: name }]
}

interface ReferenceScope {
  readonly context: StackContext
  readonly path: Path
}

/**
 * Sorts the references by name, so that reordering them in the file does not update the service.
 */
function buildReferences(
  entries: readonly FileReference[],
  kind: 'secrets' | 'configs',
  { context, path }: ReferenceScope,
): Reference[] {
  return entries
    .map((entry, index) => {
      const { source = '', target = '', uid: UID = '0', gid: GID = '0', mode } = entry
      const found = resolveSecretOrConfig(source, kind, { context, path: [...path, kind, index] })
      const file = { Name: target === '' ? source : target, UID, GID, Mode: mode ?? MODE_DEFAULT }
      return { ...found, file }
    })
    .toSorted((a, b) => {
      const [first, second] = [`${a.name} ${a.file.Name}`, `${b.name} ${b.file.Name}`]
      return first < second ? -1 : Number(first > second)
    })
}

/** Resolves a name from the stack file to the object's name and ID in the swarm. */
export function resolveSecretOrConfig(
  source: string,
  kind: 'secrets' | 'configs',
  { context, path }: ReferenceScope,
): { readonly id: string; readonly name: string } {
  const noun = kind.slice(0, -1)
  const object = ownValue(context.stack[kind], source)
  if (object === undefined) {
    throw new PathError(path, `the ${noun} "${source}" is not defined under "${kind}:"`)
  }
  const name = objectName(context, kind, source)
  const id = context[kind].get(name)
  if (id === undefined) throw new PathError(path, `${noun} "${name}" not found in the swarm`)
  return { id, name }
}

/** Whether a service needs the secret or config with this key, if only for its backups. */
export function isReferenced(stack: Stack, kind: 'secrets' | 'configs', key: string): boolean {
  return Object.values(stack.services).some((service) => {
    if (service[kind]?.some(({ source }) => source === key)) return true
    if (kind === 'configs') return service.credential_spec?.config === key
    const repository = service.deploy?.labels?.[BACKUP_REPOSITORY_LABEL]
    return (
      typeof repository === 'string' &&
      [key, stack.secrets[key]?.name].includes(unquoted(repository))
    )
  })
}
