import { execFileSync } from 'node:child_process'
import { SwarmError } from '../../base/errors.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { cachedOverlayCheck } from './overlay.ts'

testRequiring('root', 'mounts')('a guess on a full disk gives way to one trial', async (t) => {
  await using directory = await temporaryDirectory()
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=4k', 'full', directory.path])
  using _disk = { [Symbol.dispose]: () => void execFileSync('umount', [directory.path]) }
  let trials = 0
  const mount = (): Promise<void> => {
    trials += 1
    return Promise.reject(new SwarmError('RUNTIME_FAILED', 'not supported'))
  }
  const canOverlay = cachedOverlayCheck(directory.path, { name: 'test', mount, unmount: mount })
  t.true(await canOverlay())
  execFileSync('mount', ['-o', 'remount,size=8m', directory.path])
  t.deepEqual([await canOverlay(), await canOverlay(), trials], [false, false, 1])
})
