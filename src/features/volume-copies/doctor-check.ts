/** Reports whether copies and backups can clone a volume's files. */
import { mkdtemp } from 'node:fs/promises'
import { join } from 'node:path'
import { nearestExisting } from '../../host/files/nearest-existing.ts'
import { removeTree } from '../../host/files/tree-removal.ts'
import { pass, type Finding } from '../../setup/doctor/finding.ts'
import { mayClone, supportsReflinks } from '../../volumes/shared-extents.ts'

export async function checkReflinks(check: string, dataDirectory: string): Promise<Finding> {
  if (await hasReflinks(nearestExisting(join(dataDirectory, 'volumes'))))
    return pass(check, 'copies and backups pause a task only to clone its files')
  const problem = 'the file system has none, so copies and backups pause a task to read its files'
  return pass(check, `${problem}; for large databases, put the data directory on XFS or Btrfs`)
}

async function hasReflinks(directory: string): Promise<boolean> {
  if (!(await mayClone(directory))) return false
  const probe = await mkdtemp(join(directory, '.skein-doctor-'))
  try {
    return await supportsReflinks(probe)
  } finally {
    await removeTree(probe)
  }
}
