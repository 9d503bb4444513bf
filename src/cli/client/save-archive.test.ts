import { open } from 'node:fs/promises'
import { Readable } from 'node:stream'
import test from 'ava'
import { writeAtomically } from './save-archive.ts'

test('a full disk is reported with the path and what to do', async (t) => {
  await t.throwsAsync(writeAtomically('/dev/full', Readable.from([Buffer.from('data')])), {
    message: /^cannot write \/dev\/full: no space left on device; free some space/,
  })
})

test('a stream that is redirected to a file is not replaced', async (t) => {
  await using file = await open(import.meta.filename)
  await t.throwsAsync(writeAtomically(`/dev/fd/${file.fd}`, Readable.from([])), {
    message: /not a pipe or a terminal; specify a file name$/,
  })
})
