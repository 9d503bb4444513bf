/** Packs files of a container into a tar archive, for `cp` and `export`. */
import { basename } from 'node:path'
import type { ContainerFile } from './interfaces.ts'
import { SwarmError } from '../base/errors.ts'
import {
  Directory,
  findInRoot,
  ignoreUnresolved,
  fromByteString,
  toByteString,
} from '../host/files/rooted-files.ts'
import type { OpenLocation, FileLocation } from '../host/files/rooted-files.ts'
import { TreeReader, readLinkTarget } from '../host/files/tree-reader.ts'
import { archiveTree } from '../host/files/tree-archive.ts'
import type { IdMapping } from '../runtime/shared/id-mapping.ts'
import { withContainerOwners } from './remapped-archive.ts'

/** Mount points that the runtime creates in every container. */
export const SYSTEM_DIRECTORIES: ReadonlySet<string> = new Set(['dev', 'proc', 'sys'])

/** @throws NOT_FOUND */
export async function statInRoot(root: string, path: string): Promise<ContainerFile> {
  await using location = await find(root, path)
  const { stats } = location
  if (stats === undefined) throw notFoundError(path)
  return {
    name: fromByteString(nameOf(path, location)),
    sizeBytes: stats.size,
    mode: stats.mode,
    modifiedMs: stats.mtimeMs,
    linkTarget: stats.isSymbolicLink()
      ? fromByteString(await finalTarget(root, path, location))
      : '',
  }
}

/** Returns a link's final target, as Docker reports it, or its literal target if it is dangling. */
async function finalTarget(root: string, path: string, link: FileLocation): Promise<string> {
  await using target = await findInRoot(root, path, { followsLast: true }).catch(ignoreUnresolved)
  return target === undefined ? await readLinkTarget(link) : `/${target.path}`
}

/**
 * Archives the file or directory at `path` under its base name.
 * @yields the archive
 * @throws NOT_FOUND
 */
export async function* packPath(
  root: string,
  path: string,
  mapping?: IdMapping,
): AsyncGenerator<Uint8Array> {
  await using location = await find(root, path)
  if (location.stats === undefined) throw notFoundError(path)
  // `DIRECTORY/.` selects the directory's contents.
  const name = /(^|\/)\.$/.test(path) ? '.' : nameOf(path, location)
  // The root's kernel file systems are not the container's files, and parts cannot be read.
  const { dev: device } = location.stats
  const reader = new TreeReader({
    isSkipped: (directory, other) => SYSTEM_DIRECTORIES.has(directory) && other !== device,
  })
  yield* archiveTree(withContainerOwners(reader.read(location, name), mapping))
}

/**
 * Archives everything under `root` except mounted file systems.
 * @yields the archive
 */
export async function* packRoot(root: string, mapping?: IdMapping): AsyncGenerator<Uint8Array> {
  await using directory = await Directory.openRoot(root)
  const { stats } = await directory.entry('.')
  const reader = new TreeReader({ isSkipped: (_path, device) => device !== stats?.dev })
  yield* archiveTree(withContainerOwners(reader.readAll(directory, ''), mapping))
}

/** A symbolic link in the last component is followed only if the path ends with a slash. */
function find(root: string, path: string): Promise<OpenLocation> {
  return findInRoot(root, path, { followsLast: path.endsWith('/') })
}

/** Returns the name that the client used, which for `link/` is not that of the directory found. */
function nameOf(path: string, location: FileLocation): string {
  const name = basename(path)
  return name === '.' || name === '..' || name === ''
    ? basename(location.path) || '/'
    : toByteString(name)
}

function notFoundError(path: string): SwarmError {
  return new SwarmError('NOT_FOUND', `Could not find the file ${path} in the container`)
}
