/**
 * Copies a tree into a directory that running containers may share. cp(1) writes by path, so it
 * would follow a symbolic link that a container had planted.
 */
import { hasErrno } from '../../base/errors.ts'
import { SELINUX_LABEL } from '../../formats/tar/file-metadata.ts'
import { Directory } from './rooted-files.ts'
import { makeNode, setXattr } from '../system-calls.ts'
import { TreeReader, chunksOf } from './tree-reader.ts'
import { TreeWriter } from './tree-writer.ts'

/**
 * Copies the contents, owner and mode of `source` to `target`. Preserves owners, times, hard links
 * and holes, and extended attributes if the target's file system supports them.
 */
export async function copyTree(source: Directory, target: string): Promise<void> {
  await using root = await Directory.openRoot(target)
  const rules = { setsOwners: process.geteuid?.() === 0, isSparse: true, makeNode }
  await using writer = new TreeWriter(root, { ...rules, setXattr: copyXattr })
  for await (const item of new TreeReader({ readsXattrs: true }).read(
    await source.entry('.'),
    '.',
  )) {
    // SELinux labels depend on the destination, so they are not copied.
    const xattrs = new Map([...item.info.xattrs].filter(([name]) => name !== SELINUX_LABEL))
    const entry = { ...item.entry, xattrs }
    const write = async (): Promise<void> => {
      await writer.create(entry, await writer.locate(entry.path))
      for await (const chunk of chunksOf(item)) await writer.write(chunk)
      await writer.end()
    }
    const { content } = item
    await (content instanceof Uint8Array ? writer.addFile({ entry, content }, write) : write())
  }
  await writer.finish()
}

function copyXattr(path: Uint8Array, name: string, value: Uint8Array): void {
  try {
    setXattr(path, Buffer.from(name, 'latin1'), value)
  } catch (error) {
    if (!hasErrno(error, 'ENOTSUP', 'EOPNOTSUPP', 'EPERM', 'ENOSPC', 'E2BIG')) throw error
  }
}
