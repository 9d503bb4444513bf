/** Creates the files that a supervised process needs in its root before it starts. */
import { link, mkdir, unlink } from 'node:fs/promises'
import {
  Directory,
  toByteString,
  findInRoot,
  ignoreUnresolved,
} from '../../host/files/rooted-files.ts'
import type { OpenLocation, FileLocation } from '../../host/files/rooted-files.ts'
import { RESOLVER_FILE } from '../shared/resolver-file.ts'
import { writeWithOwner } from '../shared/memory-files.ts'
import type { InjectedFile } from '../executor.ts'
import { removeEntry } from '../../host/files/tree-removal.ts'

/** Makes a new directory accessible to all users of the task, regardless of the daemon's umask. */
export function makeReadable({ directory, name }: FileLocation): Promise<void> {
  return directory.chmod(name, 0o755)
}

/** Opens the directory at `path`, creating it and its parents. @throws INVALID_ARGUMENT */
export async function makeDirectoryInRoot(root: string, path: string): Promise<Directory> {
  await using rootDirectory = await Directory.openRoot(root)
  return await rootDirectory.findDirectory(toByteString(path), makeReadable)
}

/** Creates the task's working directory if the image lacks it. @throws INVALID_ARGUMENT */
export async function makeWorkingDirectory(root: string, path: string): Promise<void> {
  await (await makeDirectoryInRoot(root, path))[Symbol.asyncDispose]()
}

/** Finds the image's `resolv.conf`. Returns undefined if it has none. */
export async function findResolverFile(root: string): Promise<OpenLocation | undefined> {
  const location = await findInRoot(root, RESOLVER_FILE, { followsLast: true }).catch(
    ignoreUnresolved,
  )
  if (location?.stats?.isFile() === true) return location
  await location?.[Symbol.asyncDispose]()
  return undefined
}

/**
 * Prepares a copied root in which nothing is running yet. Links the task's `resolv.conf` into it,
 * and ensures that `/dev` is a real directory, because the launch script populates it by path.
 */
export async function prepareCopiedRoot(root: string, resolverPath: string): Promise<void> {
  await using rootDirectory = await Directory.openRoot(root)
  const devices = await rootDirectory.entry('dev')
  if (devices.stats?.isDirectory() !== true) {
    if (devices.stats !== undefined) await removeEntry(rootDirectory, 'dev')
    await mkdir(rootDirectory.at('dev'))
    await makeReadable(devices)
  }
  await using resolver = await findResolverFile(root)
  if (resolver === undefined) return
  const path = resolver.directory.at(resolver.name)
  await unlink(path)
  await link(resolverPath, path)
}

/**
 * Writes a config into a copied root in which nothing is running yet.
 * @throws INVALID_ARGUMENT
 */
export async function writeInRoot(root: string, file: InjectedFile): Promise<void> {
  await using location = await findInRoot(root, file.path, {
    followsLast: true,
    onCreate: makeReadable,
  })
  const { directory, name, stats } = location
  if (stats !== undefined) await directory.calls.unlink(directory.at(name))
  await writeWithOwner(directory.at(name), file)
}
