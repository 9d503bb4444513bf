import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { StagedVolume } from './staged-volume.ts'

const { signal } = new AbortController()

test('a file that one pass sees twice is staged with its final content', async (t) => {
  const directory = fs.mkdtempSync(join(tmpdir(), 'skein-staging-'))
  t.teardown(() => fs.rmSync(directory, { recursive: true }))
  const path = (name: string): string => join(directory, name)
  // These keep the walk from reaching `z` before it has read `a`.
  for (const name of 'abcdefghijklmz') fs.mkdirSync(path(`volume/${name}`), { recursive: true })
  fs.writeFileSync(path('volume/a/state'), 'ready')
  let onWrite: (() => void) | undefined
  const staged = await StagedVolume.open(systemClock, {
    source: path('volume'),
    pool: path('pool'),
    usesClones: false,
    claimSpace: () => Promise.resolve(onWrite?.()),
  })
  await staged.pass({ signal })
  fs.writeFileSync(path('volume/a/state'), 'other data')
  onWrite = () => {
    onWrite = undefined
    fs.renameSync(path('volume/a/state'), path('volume/z/state'))
    fs.writeFileSync(path('volume/z/state'), 'ready')
  }
  await staged.pass({ signal })
  await staged.pass({ signal, isUrgent: true })
  await staged.buildTree(path('tree'), signal)
  t.is(fs.readFileSync(path('tree/z/state'), 'utf8'), 'ready')
})
