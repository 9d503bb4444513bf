import { mkdirSync, writeFileSync } from 'node:fs'
import test from 'ava'
import { atEveryStep } from '../../base/testing/file-races.ts'
import { stream, tarOf } from '../../image/testing/image-fixtures.ts'
import type { Member } from '../../image/testing/image-fixtures.ts'
import { unpackInRoot } from './tar-in.ts'

const OWNER = { uid: process.getuid?.() ?? 0, gid: process.getgid?.() ?? 0 }

function copyIn(root: string, members: readonly Member[], path = '/'): Promise<void> {
  const tar = stream(tarOf(members.map((member) => ({ ...OWNER, ...member }))))
  return unpackInRoot(root, path, { tar, keepsKinds: false })
}

/** What is copied, the path that becomes a link meanwhile, and the link's target on the host. */
const RACES: Readonly<Record<string, readonly [readonly Member[], string, string]>> = {
  'a new directory': [[{ path: 'new', type: 'directory', mode: 0o777 }], 'new', 'secret'],
  'a new pipe': [[{ path: 'new', type: 'fifo', mode: 0o666 }], 'new', 'secret'],
  'a new file': [[{ path: 'new', content: 'x', mode: 0o666 }], 'new', 'secret'],
  'an implied parent': [[{ path: 'new/inner/secret', content: 'x' }], 'new', ''],
  'a directory that is being replaced': [[{ path: 'old', content: 'x' }], 'old', ''],
  'a subdirectory that is being removed': [[{ path: 'old', content: 'x' }], 'old/inner', 'inner'],
  'the parent of a hard link’s target': [
    [{ path: 'new', type: 'hardlink', linkPath: 'old/secret' }],
    'old',
    '',
  ],
}

for (const [name, [members, swapped, target]] of Object.entries(RACES)) {
  test.serial(`the host is untouched when ${name} is swapped for a symbolic link`, async (t) => {
    await atEveryStep(async (scene, race) => {
      mkdirSync(`${scene.root}/old/inner`, { recursive: true })
      for (const file of ['secret', 'inner/secret']) writeFileSync(`${scene.root}/old/${file}`, '')
      const before = scene.hostState()
      await race(
        () => copyIn(scene.root, members),
        () => scene.swap(swapped, target),
      )
      t.deepEqual(scene.hostState(), before)
    })
  })
}
