/** The secrets and configs of a service as the API takes them. */
import type { ConfigReference, FileTarget, SecretReference } from '../store/specs/spec.ts'
import type { Stack } from './load.ts'
import { PathError } from './problem.ts'
import type { Path } from './problem.ts'
import type { Service } from './schema.ts'
import type { FileReference } from './service-schema.ts'
import { nameInSwarm } from './stack-names.ts'

/** What the specs of a stack's services are made from. */
export interface StackContext {
  readonly stack: Stack
  /** The stack's name. */
  readonly name: string
  /** Ids by name, as the swarm has them. */
  readonly secrets: ReadonlyMap<string, string>
  readonly configs: ReadonlyMap<string, string>
}

/** A reference that is for secrets and configs alike. */
interface Reference {
  readonly id: string
  readonly name: string
  readonly file: FileTarget
}

/** Who says nothing lets everybody read it. */
const MODE_DEFAULT = 0o444

/** @throws PathError for one that the stack or the swarm does not have */
export function secretReferences(
  { secrets = [] }: Service,
  context: StackContext,
  path: Path,
): SecretReference[] {
  return references(secrets, 'secrets', { context, path }).map(({ id, name, file }) => ({
    File: file,
    SecretID: id,
    SecretName: name,
  }))
}

/** @throws PathError for one that the stack or the swarm does not have */
export function configReferences(
  { configs = [], credential_spec: credentials }: Service,
  context: StackContext,
  path: Path,
): (ConfigReference & { readonly Runtime?: object })[] {
  const files = references(configs, 'configs', { context, path }).map(({ id, name, file }) => ({
    File: file,
    ConfigID: id,
    ConfigName: name,
  }))
  if (credentials?.config === undefined) return files
  const { id, name } = identified(credentials.config, 'configs', {
    context,
    path: [...path, 'credential_spec', 'config'],
  })
  return [...files, { Runtime: {}, ConfigID: id, ConfigName: name }]
}

interface Position {
  readonly context: StackContext
  readonly path: Path
}

/** In the order of their names: another order in the file is no change of the service. */
function references(
  entries: readonly FileReference[],
  kind: 'secrets' | 'configs',
  { context, path }: Position,
): Reference[] {
  return entries
    .map((entry, index) => {
      const { source = '', target = '', uid: UID = '0', gid: GID = '0', mode } = entry
      const found = identified(source, kind, { context, path: [...path, kind, index] })
      const file = { Name: target === '' ? source : target, UID, GID, Mode: mode ?? MODE_DEFAULT }
      return { ...found, file }
    })
    .toSorted((a, b) => {
      const [first, second] = [`${a.name} ${a.file.Name}`, `${b.name} ${b.file.Name}`]
      return first < second ? -1 : Number(first > second)
    })
}

/** What a name of the file is called in the swarm, and its id. */
export function identified(
  source: string,
  kind: 'secrets' | 'configs',
  { context, path }: Position,
): { readonly id: string; readonly name: string } {
  const word = kind.slice(0, -1)
  const object = context.stack[kind][source]
  if (object === undefined) {
    throw new PathError(path, `the ${word} "${source}" is not defined under "${kind}:"`)
  }
  const name = nameInSwarm(context.name, source, object)
  const id = context[kind].get(name)
  if (id === undefined) throw new PathError(path, `the swarm has no ${word} "${name}"`)
  return { id, name }
}
