/**
 * Copies a tree into a directory that running containers may share. cp(1) writes by path, so it
 * would follow a symbolic link that a container had planted.
 */
import { hasErrno } from '../../base/errors.ts'
import { Directory } from './rooted-files.ts'
import { makeNode, readXattrs, setXattr } from '../system-calls.ts'
import { TreeReader } from './tree-reader.ts'
import { TreeWriter } from './tree-writer.ts'

/**
 * Copies the contents, owner and mode of `source` to `target`. Preserves owners, times, hard links
 * and holes, and extended attributes if the target's file system supports them.
 */
export async function copyTree(source: Directory, target: string): Promise<void> {
  await using root = await Directory.openRoot(target)
  const rules = { setsOwners: process.geteuid?.() === 0, isSparse: true, makeNode }
  await using writer = new TreeWriter(root, { ...rules, setXattr: copyXattr })
  const items = new TreeReader().read(await source.entry('.'), '.')
  for await (const { entry, location, content } of items) {
    const xattrs = readXattrs(location.directory.at(location.name))
    await writer.create({ ...entry, xattrs }, await writer.locate(entry.path))
    for await (const chunk of content ?? []) await writer.write(chunk)
    await writer.end()
  }
  await writer.finish()
}

function copyXattr(path: Uint8Array, name: string, value: Uint8Array): void {
  // SELinux labels depend on the destination, so they are not copied.
  if (name === 'security.selinux') return
  try {
    setXattr(path, name, value)
  } catch (error) {
    if (!hasErrno(error, 'ENOTSUP', 'EOPNOTSUPP', 'EPERM', 'ENOSPC', 'E2BIG')) throw error
  }
}
