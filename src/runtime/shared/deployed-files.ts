/** Unpacks the files that `skein deploy` has sent, and prepares their mounts. */
import { lchown, mkdir, writeFile } from 'node:fs/promises'
import { promisify } from 'node:util'
import { brotliDecompress } from 'node:zlib'
import { ignoreErrno } from '../../base/errors.ts'
import { badTar } from '../../formats/tar/tar-error.ts'
import { TarReader } from '../../formats/tar/tar-reader.ts'
import { Directory, findInRoot, type FileLocation } from '../../host/files/rooted-files.ts'
import { TreeWriter } from '../../host/files/tree-writer.ts'
import {
  ARCHIVE_BYTES_MAX,
  archiveOf,
  archivePartPath,
  deployedSubpathOf,
  isSetIdProgram,
  projectOwnerOf,
} from '../../store/specs/compose-mounts.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { Owner } from './id-mapping.ts'
import type { InjectedFile } from '../task-plan.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** Returns the parts of a mount's archive from among a task's secrets. */
export function partsOf(mount: MountSpec, files: readonly InjectedFile[] = []): Uint8Array[] {
  const parts: Uint8Array[] = []
  for (;;) {
    const path = archivePartPath(archiveOf(mount) ?? '', parts.length)
    const part = files.find((file) => file.path === path)
    if (part === undefined) return parts
    parts.push(part.content)
  }
}

function refuseSpecialFile(): never {
  throw badTar('deployed files cannot include devices or pipes')
}

/**
 * Fills a new directory that no container can access. A file without a time gets that of the
 * directory, because web servers derive ETags from it.
 * @throws INVALID_ARGUMENT
 */
export async function unpackArchive(
  directory: string,
  parts: readonly Uint8Array[],
): Promise<void> {
  if (parts.length === 0) return
  const options = { maxOutputLength: ARCHIVE_BYTES_MAX }
  const tar = await promisify(brotliDecompress)(Buffer.concat(parts), options).catch(() => {
    throw badTar('the deployed files are damaged or incomplete; run skein deploy again')
  })
  await using root = await Directory.openRoot(directory)
  const nowSeconds = ((await root.entry('.')).stats?.mtimeMs ?? 0) / 1000
  // Without root, containers have only one user.
  const setsOwners = process.geteuid?.() === 0
  const rules = { setsOwners, isSparse: true, makeNode: refuseSpecialFile }
  await using writer = new TreeWriter(root, rules)
  const reader = new TarReader({ maxEntries: Infinity, maxContentBytes: ARCHIVE_BYTES_MAX })
  for (const event of reader.push(tar)) {
    if (event.type === 'entry') {
      const modifiedSeconds = event.entry.modifiedSeconds || nowSeconds
      const mode = event.entry.mode & (setsOwners ? 0o7777 : 0o1777)
      const entry = { ...event.entry, mode, modifiedSeconds }
      await writer.create(entry, await writer.locate(entry.path))
    } else if (event.type === 'data') await writer.write(event.bytes)
    else if (event.type === 'hole') writer.skip(event.sizeBytes)
    else await writer.end()
  }
  reader.finish({ needsEndMarker: true })
  await writer.finish()
}

/**
 * Prepares the volume at `directory` for a mount. An anonymous volume is unpacked here, whereas a
 * named one was filled when it was created. A missing subpath is created, as a directory if it ends
 * with a slash.
 */
export async function prepareDeployedFiles(
  mount: MountSpec,
  directory: string,
  { parts, user }: { readonly parts: readonly Uint8Array[]; readonly user: Owner | undefined },
): Promise<void> {
  const { Source: name = '', ReadOnly: isReadOnly = false } = mount
  if (name === '') {
    await removeTree(directory)
    await mkdir(directory, { mode: 0o755 })
    await unpackArchive(directory, parts)
  }
  const subpath = deployedSubpathOf(mount) || '.'
  await using found = await findInRoot(directory, subpath.replace(/\/$/, ''), {
    followsLast: true,
    onCreate: (parent) => parent.directory.chmod(parent.name, 0o755),
  })
  if (found.stats === undefined) {
    const path = found.directory.at(found.name)
    const creation = subpath.endsWith('/')
      ? mkdir(path, 0o755)
      : writeFile(path, '', { flag: 'wx', mode: 0o600 })
    await creation.catch(ignoreErrno('EEXIST'))
  }
  if (user === undefined || user.uid === 0 || (name !== '' && isReadOnly)) return
  const owners = [0, Number(projectOwnerOf(mount) ?? 0)].filter((uid) => uid !== user.uid)
  await chownTree(await found.directory.entry(found.name), owners, user)
}

/** A directory comes last, so that an interrupted run is repeated. */
async function chownTree(
  { directory, name, stats }: FileLocation,
  owners: readonly number[],
  user: Owner,
): Promise<void> {
  if (stats === undefined || !owners.includes(stats.uid)) return
  if (isSetIdProgram(stats.isFile(), stats.mode)) return
  await using inner = await directory.open(name)
  if (inner !== undefined) {
    for (const child of await inner.names()) await chownTree(await inner.entry(child), owners, user)
  }
  await lchown(directory.at(name), user.uid, user.gid).catch(ignoreErrno('ENOENT'))
}
