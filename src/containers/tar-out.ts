/** Files of a container or a volume as a tar archive, for `cp`, `export` and `backup`. */
import { basename } from 'node:path'
import type { ContainerFile } from '../api/containers/container-ports.ts'
import { SwarmError } from '../base/errors.ts'
import {
  Directory,
  findInRoot,
  ignoreUnresolved,
  fromByteString,
} from '../host/files/rooted-files.ts'
import type { OpenLocation, FileLocation } from '../host/files/rooted-files.ts'
import { TreeReader, linkTarget } from '../host/files/tree-reader.ts'
import type { TreeItem } from '../host/files/tree-reader.ts'
import { tarEnd, tarHeader, tarPadding } from '../formats/tar/tar-writer.ts'

/** @throws NOT_FOUND */
export async function statInRoot(root: string, path: string): Promise<ContainerFile> {
  await using place = await find(root, path)
  const { stats } = place
  if (stats === undefined) throw absent(path)
  return {
    name: fromByteString(nameOf(place)),
    sizeBytes: stats.size,
    mode: stats.mode,
    modifiedMs: stats.mtimeMs,
    linkTarget: stats.isSymbolicLink() ? fromByteString(await finalTarget(root, path, place)) : '',
  }
}

/** Where a link leads in the end, as Docker reports it; its own text if it leads nowhere. */
async function finalTarget(root: string, path: string, link: FileLocation): Promise<string> {
  await using target = await findInRoot(root, path, { followsLast: true }).catch(ignoreUnresolved)
  return target === undefined ? await linkTarget(link) : `/${target.path}`
}

/**
 * The thing at `path`, under its last name.
 * @yields the archive
 * @throws NOT_FOUND
 */
export async function* tarOf(root: string, path: string): AsyncGenerator<Uint8Array> {
  await using place = await find(root, path)
  if (place.stats === undefined) throw absent(path)
  // `DIRECTORY/.` means what is in it.
  const name = /(^|\/)\.$/.test(path) ? '.' : nameOf(place)
  yield* archive(new TreeReader().read(place, name))
}

/**
 * All below `root`, but for what is mounted there.
 * @yields the archive
 */
export async function* tarOfAll(root: string): AsyncGenerator<Uint8Array> {
  await using directory = await Directory.openRoot(root)
  const { stats } = await directory.entry('.')
  yield* archive(new TreeReader(stats?.dev).readAll(directory, ''))
}

async function* archive(items: AsyncIterable<TreeItem>): AsyncGenerator<Uint8Array> {
  for await (const { entry, content } of items) {
    const modifiedSeconds = Math.floor(entry.modifiedSeconds)
    yield tarHeader({ ...entry, modifiedSeconds, xattrs: {}, nameEncoding: 'latin1' })
    if (content === undefined) continue
    yield* content
    yield tarPadding(entry.sizeBytes)
  }
  yield tarEnd()
}

/** A link at the end is followed only if a slash comes after it. */
function find(root: string, path: string): Promise<OpenLocation> {
  return findInRoot(root, path, { followsLast: path.endsWith('/') })
}

function nameOf({ path }: FileLocation): string {
  return basename(path) || '/'
}

function absent(path: string): SwarmError {
  return new SwarmError('NOT_FOUND', `Could not find the file ${path} in the container`)
}
