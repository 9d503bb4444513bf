/** Decides which of the client's files and folders hold data, and which volume each belongs to. */
import { dirname, isAbsolute, join, posix, relative, sep } from 'node:path'
import type { Content } from './archives.ts'
import type { Bind, StackDraft } from './stack-draft.ts'

/** Files with these names are written by their applications. */
const DATA_FILE = /(?:\.(?:db|sqlite3?|log)|\bacme\.json)$/i

export interface Source {
  readonly path: string
  /** A path that is equal on every client, such as `./data` or `~/data`. */
  readonly label: string
  readonly isFile: boolean
}

export interface LocalBind extends Bind, Source {
  readonly exists: boolean
  /** False for a file that is taken to be configuration. */
  readonly mayBeData: boolean
}

/** Like `pathBelow`, for the client's paths. The result has forward slashes. */
export function localPathBelow(path: string, parent: string): string | undefined {
  const rest = relative(parent, path)
  return rest.split(sep)[0] === '..' || isAbsolute(rest) ? undefined : rest.replaceAll(sep, '/')
}

export function volumeName(draft: StackDraft, { label, isFile }: Source): string {
  return draft.objectName(isFile ? 'file' : 'folder', label)
}

export function hasVolume(draft: StackDraft, source: Source): boolean {
  return draft.locationsOf(volumeName(draft, source)).length > 0
}

function locate({ loaded }: StackDraft, { mount }: Bind): Omit<Source, 'isFile'> {
  const { directory, variables } = loaded
  const { source = '', localSource = '' } = mount
  const home = localSource.startsWith('~')
    ? (variables['HOME'] ?? variables['USERPROFILE'])
    : undefined
  const path = join(home === undefined ? source : home + localSource.slice(1), '.')
  const written = localSource.startsWith('~') ? localSource : relative(directory, path)
  const label = toLabel(written.replaceAll(sep, '/'))
  return { path, label }
}

/** Whether the deployed service has a read-only copy at this mount's target. */
export function wasSent(draft: StackDraft, { service, mount }: Bind): boolean {
  const { Mounts: mounts = [] } = draft.deployed(service)?.ContainerSpec ?? {}
  return mounts.some((old) => old.Target === mount.target && !old.Source)
}

/** @throws INVALID_ARGUMENT */
export function examine(draft: StackDraft, bind: Bind): LocalBind {
  const { access } = draft.loaded
  const { read_only: isReadOnly } = bind.mount
  const { path, label } = locate(draft, bind)
  const info = access.describe?.(path, { followsLink: true })
  const wasDataFile = hasVolume(draft, { path, label, isFile: true })
  const isFile = info === undefined ? wasDataFile : info.type !== 'directory'
  // A configuration file that has been emptied is still configuration.
  const isPlaceholder = info?.sizeBytes === 0 && !wasSent(draft, bind)
  const mayBeData =
    !isFile || wasDataFile || isReadOnly === false || isPlaceholder || DATA_FILE.test(label)
  return { ...bind, path, label, isFile, exists: info !== undefined, mayBeData }
}

export function toLabel(path: string): string {
  const normal = posix.normalize(path).replace(/\/$/, '')
  return /^(?:~|\.\.?)(?:\/|$)/.test(normal) ? normal : `./${normal}`
}

/** Returns the source and the folders that contain it, innermost first. */
export function withParents(source: Source): Source[] {
  const path = dirname(source.path)
  if (path === source.path || source.label === '~') return [source]
  return [source, ...withParents({ path, label: toLabel(`${source.label}/..`), isFile: false })]
}

/**
 * Returns the sources that are volumes, innermost first. Nested sources share the outermost one's
 * volume. An existing volume takes precedence, so that adding or removing a mount never separates
 * another mount from its data.
 */
export function findRoots(draft: StackDraft, binds: readonly LocalBind[]): Source[] {
  const written = binds.filter(({ mount, mayBeData }) => mayBeData && mount.read_only !== true)
  const roots = written.map((bind) => {
    const chain = withParents(bind)
    const outermost = chain.findLast(({ path }) => written.some((other) => other.path === path))
    return chain.find((source) => hasVolume(draft, source)) ?? outermost ?? bind
  })
  // A reader stays with the data while its writer runs, even if the writer's profile is off.
  const live = binds
    .flatMap(withParents)
    .filter((source) => draft.hasUnlistedWriter(volumeName(draft, source)))
  const distinct = new Map([...live, ...roots].map((root) => [root.path, root]))
  return [...distinct.values()].toSorted((a, b) => b.path.length - a.path.length)
}

export function rootOf(bind: LocalBind, roots: readonly Source[]): Source | undefined {
  return roots.find(({ path }) =>
    bind.mayBeData ? localPathBelow(bind.path, path) !== undefined : bind.path === path,
  )
}

/** Returns the roots that are strictly inside a folder. */
export function rootsInside({ path }: Source, roots: readonly Source[]): Source[] {
  return roots.filter((root) => Boolean(localPathBelow(root.path, path)))
}

export function contentOf(draft: StackDraft, source: Source, roots: readonly Source[]): Content {
  const skipped = rootsInside(source, roots).map(({ path }) => path)
  return { access: draft.loaded.access, path: source.path, isFile: source.isFile, skipped }
}
