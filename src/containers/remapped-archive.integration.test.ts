import { statSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import test from 'ava'
import { testUnless } from '../base/testing/needs.ts'
import { archiveTree } from '../host/files/tree-archive.ts'
import { setXattr } from '../host/system-calls.ts'
import { readIdMapping } from '../runtime/shared/id-mapping.ts'
import { startTask, untilOutput } from '../runtime/testing/executor-conformance.ts'
import { openRemappedFixture } from '../runtime/testing/remapped-fixture.ts'
import { packChanges } from './changed-layer.ts'
import { unpackInRoot } from './tar-in.ts'

const remapped = await openRemappedFixture()
const withRemapping = testUnless(remapped.missing).serial
test.after.always(() => remapped[Symbol.asyncDispose]())

/** CAP_NET_RAW, permitted and effective, in revision 2 of the attribute. */
const NET_RAW = Buffer.from('0100000200200000000000000000000000000000', 'hex')

withRemapping('a committed file capability does not depend on the mapping', async (t) => {
  const fixture = remapped.fixture()
  setXattr(Buffer.from(join(fixture.rootfs, 'etc/group')), 'security.capability', NET_RAW)
  const script = 'chmod 755 /etc/group; echo up; sleep 600'
  const { directory } = await startTask(t, fixture, { script })
  await untilOutput(directory, 'up')
  const paths = { root: join(directory, 'rootfs'), upper: join(directory, 'upper') }
  const mapping = await readIdMapping(directory)
  const layer = await buffer(packChanges({ ...paths, mountPoints: [], mapping }))
  t.true(layer.includes(`security.capability=${NET_RAW.toString('latin1')}\n`, 0, 'latin1'))
})

withRemapping('copied files and their missing parents get the container’s owners', async (t) => {
  const { directory } = await startTask(t, remapped.fixture(), { script: 'sleep 600' })
  const mapping = await readIdMapping(directory)
  const copy = (uid: number): Promise<void> => {
    const zeros = { sizeBytes: 0, modifiedSeconds: 0, major: 0, minor: 0, linkPath: '' }
    const entry = { ...zeros, type: 'file', path: 'new/file', mode: 0o644, uid, gid: 6 }
    const tar = archiveTree(Readable.from([{ entry }]))
    const options = { tar, mapping, noOverwriteDirNonDir: false }
    return unpackInRoot(join(directory, 'rootfs'), '/', options)
  }
  await copy(5)
  t.like(statSync(join(directory, 'upper/new')), { uid: 0, gid: 0 })
  t.like(statSync(join(directory, 'upper/new/file')), { uid: 5, gid: 6 })
  await t.throwsAsync(copy(70_000), { code: 'INVALID_ARGUMENT', message: /^user 70000: / })
})
