/**
 * The secrets and configs of a task as the files that its container gets: where they appear there,
 * whose they are, and their content with templates filled in.
 * Source: swarmkit `template/getter.go`, moby `daemon/container_operations_unix.go`, in behaviour.
 */
import { SwarmError, errorText } from '../base/errors.ts'
import { TemplateError } from '../formats/go-template/value.ts'
import { ID_MAX, parseId } from '../formats/user-database.ts'
import { filePath, fileReferences } from '../store/specs/file-references.ts'
import type { FileReference } from '../store/specs/file-references.ts'
import type { FileTarget, TemplatingSpec } from '../store/specs/spec.ts'
import type { Secret } from '../store/tables/secrets.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { StoreView } from '../store/view.ts'
import type { InjectedFile } from '../runtime/executor.ts'
import { expandContent } from '../store/specs/task-templates.ts'
import type { TemplateValues } from '../store/specs/task-templates.ts'

/** Everybody in the container may read, nobody may write. */
const MODE_DEFAULT = 0o444
const MODE_BITS = 0o7777

/** Where the contents are. */
export interface ContentSources {
  readonly store: Pick<StoreView, 'get'>
  /** Opens a secret for a task of this node. @throws UNAVAILABLE its key is not here yet */
  readonly secretOf: (task: Task, secret: Secret) => Uint8Array
}

/** What a template in a content can name. */
interface ContentValues {
  readonly values: TemplateValues
  /** The task's, with templates filled in. */
  readonly environment: readonly string[]
}

/** What older releases took without a target has its own name. */
type Reference = FileReference & { readonly target: FileTarget }

interface Content {
  readonly bytes: Uint8Array
  readonly templating: TemplatingSpec | undefined
}

/**
 * The files of a task.
 * @throws UNAVAILABLE a content is not here (yet); INVALID_ARGUMENT a template or target is wrong
 */
export function givenFiles(
  task: Task,
  sources: ContentSources,
  known: ContentValues,
): readonly InjectedFile[] {
  const references = referencesOf(task)
  return references.map((reference) => {
    const { kind, name, target } = reference
    const { bytes, templating } = contentOf(task, sources, reference)
    let isSecret = kind === 'secret'
    const byTarget = (wanted: Reference['kind'], path: string): Uint8Array => {
      const other = references.find((one) => one.kind === wanted && one.target.Name === path)
      if (other === undefined) throw new TemplateError(`the task has no ${wanted} with this target`)
      isSecret ||= wanted === 'secret'
      return contentOf(task, sources, other).bytes
    }
    try {
      const content = isTemplate(templating)
        ? expandContent(bytes, known.values, {
            isSecret,
            environment: known.environment,
            secret: (path) => byTarget('secret', path),
            config: (path) => byTarget('config', path),
          })
        : bytes
      return { ...placeOf(kind, target), content, isSecret }
    } catch (error) {
      if (!(error instanceof SwarmError) || error.code !== 'INVALID_ARGUMENT') throw error
      throw new SwarmError(error.code, `${kind} "${name}": ${errorText(error)}`, { cause: error })
    }
  })
}

function referencesOf({ spec }: Task): readonly Reference[] {
  return fileReferences(spec.ContainerSpec).map((one) => {
    return { ...one, target: one.target ?? { Name: one.name } }
  })
}

function contentOf(
  task: Task,
  { store, secretOf }: ContentSources,
  { kind, id, name }: Reference,
): Content {
  if (kind === 'secret') {
    const secret = store.get('secrets', id)
    if (secret === undefined) throw missing(kind, name)
    return { bytes: secretOf(task, secret), templating: secret.spec.Templating }
  }
  const config = store.get('configs', id)
  if (config === undefined) throw missing(kind, name)
  return { bytes: config.data, templating: config.spec.Templating }
}

/** A replica that is behind gets it soon; else it was removed. */
function missing(kind: Reference['kind'], name: string): SwarmError {
  return new SwarmError('UNAVAILABLE', `${kind} "${name}": is not there any more`)
}

/** @throws INVALID_ARGUMENT */
function isTemplate(templating: TemplatingSpec | undefined): boolean {
  const { Name: language = '' } = templating ?? {}
  if (language === '' || language === 'golang') return language !== ''
  throw new SwarmError('INVALID_ARGUMENT', `"${language}" is no template language; use "golang"`)
}

/** @throws INVALID_ARGUMENT */
function placeOf(
  kind: Reference['kind'],
  { Name: target, UID, GID, Mode = MODE_DEFAULT }: FileTarget,
): Omit<InjectedFile, 'content' | 'isSecret'> {
  const path = filePath(kind, target)
  if (path === undefined) {
    throw new SwarmError('INVALID_ARGUMENT', `target "${target}" is not the path of a file`)
  }
  return { path, uid: idOf(UID), gid: idOf(GID), mode: Mode & MODE_BITS }
}

function idOf(text = ''): number {
  const id = text === '' ? 0 : parseId(text)
  if (id !== undefined) return id
  throw new SwarmError(
    'INVALID_ARGUMENT',
    `owner "${text}" is not a number between 0 and ${ID_MAX}`,
  )
}
