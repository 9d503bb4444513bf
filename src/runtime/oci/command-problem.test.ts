import { mkdir, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'ava'
import { lastLogMessage, startFailureExitCode } from '../../formats/start-failure.ts'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { explainStartFailure } from './command-problem.ts'

test('the exit code of a failed start does not depend on the runtime’s wording', async (t) => {
  await using directory = await temporaryDirectory()
  const [root, volume] = [join(directory.path, 'root'), join(directory.path, 'volume')]
  for (const path of [join(root, 'bin'), volume]) await mkdir(path, { recursive: true })
  await writeFile(join(root, 'bin/text'), '', { mode: 0o644 })
  await writeFile(join(root, 'bin/tool'), '', { mode: 0o755 })
  await writeFile(join(volume, 'script'), '', { mode: 0o755 })
  await symlink('/bin/sh', join(root, 'bin/escape'))
  const mounts = [
    { destination: '/data', type: 'bind', source: volume, options: [] },
    { destination: '/start', type: 'bind', source: join(volume, 'script'), options: [] },
  ]
  const expected = {
    126: ['text', '/bin/text', './text', '/bin', '/data'],
    127: ['bash', '/bin/bash', '/no/such', '/bin/escape', '/data/other', '/start/below'],
    undefined: ['tool', './tool', '/data/script', '/start'],
  }
  for (const [exitCode, programs] of Object.entries(expected)) {
    for (const program of programs) {
      const process = { args: [program], cwd: '/bin', env: ['PATH=/sbin:/bin'] }
      const text = await explainStartFailure('new words', process, { root, mounts })
      t.is(String(startFailureExitCode(text)), exitCode, program)
      t.regex(text, /new words/)
    }
  }
})

test('a runtime’s log entries may span lines', (t) => {
  t.is(lastLogMessage('{"msg":"first"}\n{"msg":"last","level":"error"}\n'), 'last')
  t.is(
    lastLogMessage('{\n  "msg": "first"\n}\n{\n  "msg": "last",\n  "level": "error"\n}\n'),
    'last',
  )
  t.is(lastLogMessage('{"msg":"a "quoted" word"}\n'), '{"msg":"a "quoted" word"}')
  t.is(lastLogMessage(''), undefined)
})
