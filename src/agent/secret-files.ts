/**
 * Converts a task's secrets and configs to the files that its container gets, with their paths,
 * owners and template-expanded contents. Follows the behaviour of swarmkit's `template/getter.go`
 * and moby's `daemon/container_operations_unix.go`.
 */
import { errorText, invalidArgument, SwarmError } from '../base/errors.ts'
import { TemplateError } from '../formats/go-template/value.ts'
import { ID_MAX, parseId } from '../formats/user-database.ts'
import { filePath, fileReferences, type FileReference } from '../store/specs/file-references.ts'
import type { FileTarget, TemplatingSpec } from '../store/specs/spec.ts'
import type { Secret } from '../store/tables/secrets.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { StoreView } from '../store/view.ts'
import type { InjectedFile } from '../runtime/executor.ts'
import { expandContent, type TemplateValues } from '../store/specs/task-templates.ts'

/** Readable by everyone in the container, and not writable. */
const MODE_DEFAULT = 0o444
const MODE_BITS = 0o7777

/** The sources of secret and config contents. */
export interface ContentSources {
  readonly store: Pick<StoreView, 'get'>
  /**
   * Decrypts a secret for one of this node's tasks.
   * @throws UNAVAILABLE if the key has not arrived yet
   */
  readonly decryptTaskSecret: (task: Task, secret: Secret) => Uint8Array
}

/** The values that a secret or config template can refer to. */
interface ContentValues {
  readonly values: TemplateValues
  /** The task's environment, with templates expanded. */
  readonly environment: readonly string[]
}

/**
 * A secret or config reference with its target filled in. Older releases accepted references
 * without a target, in which case the target is the name of the secret or config.
 */
type Reference = FileReference & { readonly target: FileTarget }

interface Content {
  readonly bytes: Uint8Array
  readonly templating: TemplatingSpec | undefined
}

/**
 * Builds a task's secret and config files.
 * @throws UNAVAILABLE if a secret or config has been removed or is not available yet
 * @throws INVALID_ARGUMENT if a template or target is invalid
 */
export function buildInjectedFiles(
  task: Task,
  sources: ContentSources,
  context: ContentValues,
): readonly InjectedFile[] {
  const references = listReferences(task)
  return references.map((reference) => {
    const { kind, name, target } = reference
    const { bytes, templating } = readContent(task, sources, reference)
    let isSecret = kind === 'secret'
    const readByTarget = (otherKind: Reference['kind'], path: string): Uint8Array => {
      const other = references.find(
        (entry) => entry.kind === otherKind && entry.target.Name === path,
      )
      if (other === undefined)
        throw new TemplateError(`the task has no ${otherKind} with this target`)
      isSecret ||= otherKind === 'secret'
      return readContent(task, sources, other).bytes
    }
    try {
      const content = isTemplate(templating)
        ? expandContent(bytes, context.values, {
            isSecret,
            environment: context.environment,
            secret: (path) => readByTarget('secret', path),
            config: (path) => readByTarget('config', path),
          })
        : bytes
      return { ...resolveTarget(kind, target), content, isSecret }
    } catch (error) {
      if (!(error instanceof SwarmError) || error.code !== 'INVALID_ARGUMENT') throw error
      throw new SwarmError(error.code, `${kind} "${name}": ${errorText(error)}`, { cause: error })
    }
  })
}

function listReferences({ spec }: Task): readonly Reference[] {
  return fileReferences(spec.ContainerSpec).map((entry) => {
    return { ...entry, target: entry.target ?? { Name: entry.name } }
  })
}

function readContent(
  task: Task,
  { store, decryptTaskSecret }: ContentSources,
  { kind, id, name }: Reference,
): Content {
  if (kind === 'secret') {
    const secret = store.get('secrets', id)
    if (secret === undefined) throw missingError(kind, name)
    return { bytes: decryptTaskSecret(task, secret), templating: secret.spec.Templating }
  }
  const config = store.get('configs', id)
  if (config === undefined) throw missingError(kind, name)
  return { bytes: config.data, templating: config.spec.Templating }
}

/**
 * Builds the error for a secret or config that is not in the store. Either the replica is behind
 * and will have the object soon, or the object was removed.
 */
function missingError(kind: Reference['kind'], name: string): SwarmError {
  return new SwarmError('UNAVAILABLE', `${kind} "${name}" no longer exists`)
}

/** @throws INVALID_ARGUMENT */
function isTemplate(templating: TemplatingSpec | undefined): boolean {
  const { Name: language = '' } = templating ?? {}
  if (language === '' || language === 'golang') return language !== ''
  throw invalidArgument(`"${language}" is not a template language; use "golang"`)
}

/** @throws INVALID_ARGUMENT */
function resolveTarget(
  kind: Reference['kind'],
  { Name: target, UID, GID, Mode = MODE_DEFAULT }: FileTarget,
): Omit<InjectedFile, 'content' | 'isSecret'> {
  const path = filePath(kind, target)
  if (path === undefined) {
    throw invalidArgument(`target "${target}" is not the path of a file`)
  }
  return { path, uid: parseOwnerId(UID), gid: parseOwnerId(GID), mode: Mode & MODE_BITS }
}

function parseOwnerId(text = ''): number {
  const id = text === '' ? 0 : parseId(text)
  if (id !== undefined) return id
  throw invalidArgument(`owner "${text}" is not a number between 0 and ${ID_MAX}`)
}
