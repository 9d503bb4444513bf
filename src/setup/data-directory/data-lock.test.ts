import { spawn } from 'node:child_process'
import { mkdtemp, rm, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import test from 'ava'
import { lockDataDirectory, lockHolder } from './data-lock.ts'

test('only one daemon at a time can lock a data directory', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-lock-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const lock = await lockDataDirectory(directory)
  await t.throwsAsync(lockDataDirectory(directory), { message: /in use by process \d+/ })
  await lock.release()
  await (await lockDataDirectory(directory)).release()
})

test('the error for a data directory that cannot be created names it and suggests a fix', async (t) => {
  await t.throwsAsync(lockDataDirectory('/dev/null/skein'), {
    code: 'FAILED_PRECONDITION',
    message: /^data directory \/dev\/null\/skein cannot be used.*--data-dir/,
  })
})

test('exactly one of several daemons starting together after a crash gets the lock', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-lock-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const program = join(import.meta.dirname, '../testing/take-lock.ts')
  const daemons = Array.from({ length: 4 }, () => {
    const { stdin, stdout, exitCode } = spawn(process.execPath, [program, directory], {
      stdio: ['pipe', 'pipe', 'inherit'],
    })
    t.is(exitCode, null)
    t.teardown(() => stdin.end())
    return { stdin, lines: createInterface({ input: stdout })[Symbol.asyncIterator]() }
  })
  const readLines = (): Promise<string[]> =>
    Promise.all(daemons.map(async ({ lines }) => String((await lines.next()).value)))
  await readLines()
  for (let round = 0; round < 50; round += 1) {
    await symlink('1.0', join(directory, 'daemon.lock'))
    for (const { stdin } of daemons) stdin.write('\n')
    const results = await readLines()
    t.deepEqual(results.toSorted(), ['held', 'refused', 'refused', 'refused'], `round ${round}`)
    const holder = daemons[results.indexOf('held')]
    holder?.stdin.write('\n')
    await holder?.lines.next()
  }
})

test('a missing lock has no holder, but an unreadable lock is an error', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-lock-'))
  t.teardown(() => rm(directory, { recursive: true }))
  t.is(await lockHolder(directory), undefined)
  await symlink('loop', join(directory, 'loop'))
  await t.throwsAsync(lockHolder(join(directory, 'loop')), { code: 'ELOOP' })
})
