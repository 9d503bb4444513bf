/** Tests the decisions that need no SELinux. */
import { mkdir, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'ava'
import { parseMountTable } from '../../host/mount-table.ts'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { bindOrigins, canLabel, labelMount } from './mount-labels.ts'

test('a system directory is not relabelled, under any of its names', async (t) => {
  await using directory = await temporaryDirectory()
  const volumesDirectory = join(directory.path, 'data/volumes')
  await mkdir(volumesDirectory, { recursive: true })
  await symlink('/var/log', join(directory.path, 'link'))
  const labels = { shared: 'invalid', private: 'invalid', modes: { '/data': 'z' } } as const
  const label = (source: string, Target: string): Promise<void> =>
    labelMount({ Type: 'bind', Target }, source, { labels, volumesDirectory })
  for (const source of ['/', '/usr/../etc/', join(directory.path, 'link'), directory.path]) {
    const message = /^SELinux relabeling of \S+ is not allowed/
    await t.throwsAsync(label(source, '/data/'), { code: 'INVALID_ARGUMENT', message })
    await t.notThrowsAsync(label(source, '/without-option'))
  }
})

test("nothing below a system tree or Skein's data is relabelled, but the API socket is accepted", async (t) => {
  await using directory = await temporaryDirectory()
  const inData = (path: string): string => join(directory.path, path)
  const own = ['swarm', 'volumes', 'volumes/.subpaths'].map(inData)
  for (const path of own) await mkdir(path, { recursive: true })
  const socketPath = inData('skein.sock')
  await writeFile(socketPath, '')
  await symlink(socketPath, inData('docker.sock'))
  const labels = { shared: 'invalid', private: 'invalid', modes: { '/data': 'Z' } } as const
  const context = { labels, volumesDirectory: inData('volumes'), socketPath }
  const label = (source: string): Promise<void> =>
    labelMount({ Type: 'bind', Target: '/data' }, source, context)
  for (const source of [...own, '/usr/bin/env']) {
    await t.throwsAsync(label(source), { code: 'INVALID_ARGUMENT', message: /is not allowed/ })
  }
  await t.notThrowsAsync(label(inData('docker.sock')))
})

test("a volume that binds a host's directory is told apart from one with its own disk", (t) => {
  const table = parseMountTable(`20 1 8:1 / / rw - ext4 /dev/sda1 rw,seclabel
21 20 8:2 /homes /home rw - btrfs /dev/sda2 rw,seclabel
22 20 8:1 /etc /volumes/etc rw - ext4 /dev/sda1 rw,seclabel
23 20 8:2 /homes/ann /volumes/ann rw - btrfs /dev/sda2 rw,seclabel
24 20 8:16 / /volumes/disk rw - ext4 /dev/sdb rw,seclabel`)
  t.deepEqual(
    ['etc', 'ann', 'disk', 'plain'].map((name) => bindOrigins(table, `/volumes/${name}`)),
    [['/etc'], ['/home/ann'], [], []],
  )
})

test('network shares, read-only mounts and file systems without labels keep their labels', (t) => {
  const table = parseMountTable(`20 1 8:1 / /disk rw - ext4 /dev/sda1 rw,seclabel
21 1 0:50 / /nfs rw - nfs4 server:/data rw,seclabel,vers=4.2
22 1 0:51 / /cifs rw - cifs //server/data rw,vers=3.1.1
23 1 8:1 / /read-only ro - ext4 /dev/sda1 rw,seclabel
24 1 8:2 / /fat rw - vfat /dev/sda2 rw`)
  const labelled = table.filter(canLabel).map(({ point }) => point)
  t.deepEqual(labelled, ['/disk'])
})
