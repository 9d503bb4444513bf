import { Readable } from 'node:stream'
import test from 'ava'
import { writeAtomically } from './save-archive.ts'

test('a full disk is reported with the path and what to do', async (t) => {
  await t.throwsAsync(writeAtomically('/dev/full', Readable.from([Buffer.from('data')])), {
    message: /^cannot write \/dev\/full: no space left on device; free some space/,
  })
})
