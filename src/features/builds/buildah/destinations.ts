/**
 * Checks the destinations of COPY and WORKDIR after a build, for two differences that depend on the
 * files of earlier steps. BuildKit writes through a link to a file, which Buildah replaces. Only
 * with BuildKit does a new directory inherit the group of a setgid parent.
 */
import type { Stats } from 'node:fs'
import { lstat, readlink } from 'node:fs/promises'
import { join, posix } from 'node:path'
import { ignoreErrno } from '../../../base/errors.ts'
import { hasXattr } from '../../../host/system-calls.ts'
import { cacheKeyIn } from '../dockerfile/cache-keys.ts'
import { unsupported } from '../dockerfile/instructions.ts'
import type { Destination } from '../dockerfile/step-files.ts'
import { lastInstruction } from '../image-config.ts'
import type { BuildahStorage } from './storage.ts'

/** Linux's limit for the links in one path. */
const LINKS_MAX = 40
const SETGID = 0o2000

interface ResolvedPath {
  readonly path: string
  readonly isLink: boolean
  readonly isDirectory: boolean
  /** The directories along the path, as far as they exist. */
  readonly existing: readonly Stats[]
}

/**
 * Returns the targets of the destinations that were links to files. Both maps are by cache key, and
 * `ids` are the images of one build's steps.
 * @throws INVALID_ARGUMENT
 */
export async function checkDestinations(
  storage: BuildahStorage,
  ids: ReadonlySet<string>,
  destinations: ReadonlyMap<string, Destination>,
  onWarning: (text: string) => void,
): Promise<ReadonlyMap<string, string>> {
  const targets = new Map<string, string>()
  for (const { id, layers } of (await storage.images()).values()) {
    const key = ids.has(id) ? cacheKeyIn(lastInstruction(await storage.config(id))) : undefined
    const destination = key && destinations.get(key)
    if (!key || !destination) continue
    const before = await resolvePath(storage.directoriesOf(layers.slice(0, -1)), destination.path)
    if (before.isLink && !before.isDirectory && !destination.path.endsWith('/')) {
      targets.set(key, before.path)
    } else if ((before.existing.at(-1)?.mode ?? 0) & SETGID) {
      const after = await resolvePath(storage.directoriesOf(layers), before.path)
      checkInheritance(destination, after.existing.slice(before.existing.length - 1), onWarning)
    }
  }
  return targets
}

function checkInheritance(
  { line, hasOwner }: Destination,
  [parent, created]: readonly Stats[],
  onWarning: (text: string) => void,
): void {
  if (created === undefined || created.mode & SETGID) return
  const hasRightGroup = hasOwner === true || created.gid === parent?.gid
  const lost = hasRightGroup ? 'setgid bit of its parent' : 'group of its setgid parent'
  const reason = `Buildah does not give a new directory the ${lost}`
  const error = unsupported(line, reason, 'create the directory in a RUN step first')
  if (!hasRightGroup) throw error
  onWarning(error.message)
}

/** Resolves a path in an overlay of `layers`, the topmost first. The path need not exist. */
async function resolvePath(
  layers: readonly string[],
  path: string,
  links = 0,
): Promise<ResolvedPath> {
  const names = path.split('/').filter((name) => name !== '')
  const existing: Stats[] = []
  let directories = layers
  for (const [index, name] of names.entries()) {
    const found = await lookUp(directories, name)
    if (typeof found === 'string') {
      if (links === LINKS_MAX) break
      const target = posix.resolve('/', ...names.with(index, found))
      const resolved = await resolvePath(layers, target, links + 1)
      return { ...resolved, isLink: resolved.isLink || index === names.length - 1 }
    }
    if (found[0] === undefined) break
    existing.push(await lstat(found[0]))
    directories = found
  }
  return { path, isLink: false, isDirectory: existing.length === names.length, existing }
}

/** Returns the target of a link, or else the directories that overlayfs merges under `name`. */
async function lookUp(parents: readonly string[], name: string): Promise<string | string[]> {
  const directories: string[] = []
  for (const path of parents.map((parent) => join(parent, name))) {
    const stats = await lstat(path).catch(ignoreErrno('ENOENT'))
    if (stats === undefined) continue
    if (stats.isSymbolicLink() && directories.length === 0) return await readlink(path)
    if (!stats.isDirectory()) break
    directories.push(path)
    if (hasXattr(Buffer.from(path), 'trusted.overlay.opaque')) break
  }
  return directories
}
