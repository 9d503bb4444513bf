/** What the daemon puts into the root of a supervised process before it starts. */
import { mkdir, writeFile } from 'node:fs/promises'
import {
  Directory,
  toByteString,
  findInRoot,
  ignoreUnresolved,
} from '../../host/files/rooted-files.ts'
import type { OpenLocation, FileLocation } from '../../host/files/rooted-files.ts'
import { readTextFile } from '../../base/json-file.ts'
import { writeOwned } from '../shared/memory-files.ts'
import type { InjectedFile } from '../executor.ts'

/** The same path on the host and in a root. */
export const RESOLVER_FILE = '/etc/resolv.conf'

/** Lets every user of the task into a new directory, whatever the daemon's umask is. */
export function makeReadable({ directory, name }: FileLocation): Promise<void> {
  return directory.chmod(name, 0o755)
}

/** Opens the directory at `path`, creating it and its parents. @throws INVALID_ARGUMENT */
export async function makeDirectoryInRoot(root: string, path: string): Promise<Directory> {
  await using top = await Directory.openRoot(root)
  return await top.findDirectory(toByteString(path), makeReadable)
}

/** Creates the task's working directory if the image lacks it. @throws INVALID_ARGUMENT */
export async function makeWorkingDirectory(root: string, path: string): Promise<void> {
  await (await makeDirectoryInRoot(root, path))[Symbol.asyncDispose]()
}

/** The image's `resolv.conf`; undefined if it has none. */
export async function findResolverFile(root: string): Promise<OpenLocation | undefined> {
  const place = await findInRoot(root, RESOLVER_FILE, { followsLast: true }).catch(ignoreUnresolved)
  if (place?.stats?.isFile() === true) return place
  await place?.[Symbol.asyncDispose]()
  return undefined
}

/**
 * For a copy that nothing runs in yet: gives it the host's `resolv.conf`, and a `/dev` that is a
 * real directory, which the launch script fills by its path.
 */
export async function completeCopy(root: string): Promise<void> {
  await using top = await Directory.openRoot(root)
  const devices = await top.entry('dev')
  if (devices.stats?.isDirectory() !== true) {
    if (devices.stats !== undefined) await top.remove('dev')
    await mkdir(top.at('dev'))
    await makeReadable(devices)
  }
  await using resolver = await findResolverFile(root)
  if (resolver === undefined) return
  await writeFile(resolver.directory.at(resolver.name), (await readTextFile(RESOLVER_FILE)) ?? '')
}

/** Writes a config into a copy that nothing runs in yet. @throws INVALID_ARGUMENT */
export async function writeInRoot(root: string, file: InjectedFile): Promise<void> {
  await using place = await findInRoot(root, file.path, {
    followsLast: true,
    onCreate: makeReadable,
  })
  const { directory, name, stats } = place
  if (stats !== undefined) await directory.calls.unlink(directory.at(name))
  await writeOwned(directory.at(name), file)
}
