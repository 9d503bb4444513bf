/**
 * Tells the bind mounts of the client's files from those of a node's. This has to happen while a
 * Compose file is read, because the loader makes all paths absolute.
 */
import { join } from 'node:path'
import type { Tree } from './document.ts'
import { fileError } from './errors.ts'
import type { FileAccess, FileInfo } from './file-access.ts'
import type { StackFile } from './schema.ts'
import type { Mount } from './short-forms.ts'
import { mapValues } from './specs/resolve-content.ts'

const PWD = /^\$(?:PWD|\{PWD(?::?[-?][^}]*)?\})(?=[/\\:]|$)/
const HOME = /^\$(?:HOME|\{HOME\})(?=[/\\:]|$)/

/** The keys that lead to the source of a mount. `*` matches any key. */
const SOURCE_KEYS = ['services', '*', 'volumes', 'source']

/** Replaces a leading `${PWD}` with `.`, and `${HOME}` with `~`, before they are interpolated. */
export function withRelativeSources(tree: Tree, depth = 0): Tree {
  if (tree.kind === 'list') {
    return { ...tree, items: tree.items.map((item) => withRelativeSources(item, depth)) }
  }
  if (tree.kind === 'leaf') {
    if (typeof tree.value !== 'string' || depth < SOURCE_KEYS.indexOf('source')) return tree
    const text = tree.value.replace(PWD, '.').replace(HOME, '~')
    return { ...tree, text, value: text }
  }
  const entries = [...tree.entries].map(([key, value]) => {
    const isOnPath = SOURCE_KEYS[depth] === key || SOURCE_KEYS[depth] === '*'
    return [key, isOnPath ? withRelativeSources(value, depth + 1) : value] as const
  })
  return { ...tree, entries: new Map(entries) }
}

/** `tree` is the source of `content`. Only it shows an explicit `:rw`, which the parser drops. */
export function markLocalMounts(content: StackFile, tree: Tree): StackFile {
  const services = mapValues(content.services ?? {}, (service, name) => {
    const list = ['services', name, 'volumes'].reduce<Tree | undefined>(childOf, tree)
    const items = list?.kind === 'list' ? list.items : []
    const volumes = service.volumes?.map((mount, index) => marked(mount, items[index]))
    return { ...service, ...(volumes && { volumes }) }
  })
  return { ...content, services }
}

function childOf(tree: Tree | undefined, key: string): Tree | undefined {
  return tree?.kind === 'mapping' ? tree.entries.get(key) : undefined
}

function marked(mount: Mount, written: Tree | undefined): Mount {
  const { type, source = '' } = mount
  if (type !== 'bind' || source === '' || source.startsWith('/')) return mount
  const options = written?.kind === 'leaf' ? written.text?.split(':')[2]?.split(',') : undefined
  return { ...(options?.includes('rw') && { read_only: false }), ...mount, localSource: source }
}

export function isVersionControl(name: string): boolean {
  return ['.git', '.hg', '.svn', '.bzr', '.jj', '.pijul', '_darcs', 'CVS'].includes(name)
}

export interface LocalFile extends FileInfo {
  readonly path: string
  /** The path in an archive, with forward slashes. */
  readonly name: string
}

/**
 * Walks a file or folder. As in a bind mount, only a link at the top is followed.
 * @yields each entry before its children, leaving out the `skipped` paths
 * @throws INVALID_ARGUMENT
 */
export function* walkLocalFiles(
  access: FileAccess,
  top: Pick<LocalFile, 'path' | 'name'>,
  skipped: readonly string[] = [],
): Generator<LocalFile> {
  const pending = [top]
  for (let next = pending.pop(); next !== undefined; next = pending.pop()) {
    const info = access.describe?.(next.path, { followsLink: next === top })
    if (info?.type === 'special' && next === top) {
      throw fileError(top.path, 'a socket, pipe or device cannot be sent; use its path on the node')
    }
    if (info === undefined) continue
    yield { ...info, ...next }
    for (const child of info.names.toReversed()) {
      const path = join(next.path, child)
      if (!skipped.includes(path)) pending.push({ path, name: `${next.name}/${child}` })
    }
  }
}
