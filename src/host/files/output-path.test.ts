import { execFile } from 'node:child_process'
import { mkdtemp, open, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import test from 'ava'
import { statOutput } from './output-path.ts'

const directory = await mkdtemp(join(tmpdir(), 'skein-output-'))
test.after.always(() => rm(directory, { recursive: true }))

test('files, devices and missing paths are accepted', async (t) => {
  await using _file = await open(join(directory, 'stdout'), 'w')
  t.true((await statOutput(join(directory, 'stdout')))?.isFile())
  t.true((await statOutput('/dev/null'))?.isCharacterDevice())
  t.is(await statOutput(join(directory, 'missing')), undefined)
})

test('a descriptor of a regular file is refused under each of its names', async (t) => {
  await using file = await open(join(directory, 'open'), 'w')
  for (const parent of ['/dev/fd', '/dev//./fd', '/proc/self/fd', `/proc/${process.pid}/fd`]) {
    await t.throwsAsync(statOutput(`${parent}/${file.fd}`), { code: 'INVALID_ARGUMENT' })
  }
})

test('a standard stream is accepted as a pipe, and refused as a file', async (t) => {
  const script = `
    const { statOutput } = await import(process.argv[1])
    const result = statOutput('/dev/stdin').then((stats) => stats.isFIFO(), (error) => error.message)
    console.log(String(await result))`
  const program = [process.execPath, '-e', script, import.meta.resolve('./output-path.ts')]
  const shell = ': | "$@"; : >input; "$@" <input'
  const run = promisify(execFile)
  const { stdout } = await run('sh', ['-c', shell, 'sh', ...program], { cwd: directory })
  t.is(stdout, 'true\n/dev/stdin: this stream is not a pipe or a terminal; specify a file name\n')
})
