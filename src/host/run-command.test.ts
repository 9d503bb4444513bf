import test from 'ava'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Level } from 'level'
import { errorText } from '../base/errors.ts'
import { ADDON_PATH, loadAddon } from './program-files.ts'
import { COMMAND_OUTPUT_BYTES_MAX, runCommand, runToExit, toolEnvironment } from './run-command.ts'
import { maybeRunProgram } from './run-program.ts'
import { testUnless } from '../base/testing/needs.ts'

const missingAddon = checkAddon()

// Passing an abort signal selects `child_process`, the only method that works without the addon.
const METHODS = { 'the addon': undefined, child_process: new AbortController().signal }

for (const [method, signal] of Object.entries(METHODS)) {
  test(`${method} passes input, directory and environment to a program and returns its output`, async (t) => {
    const cwd = mkdtempSync(join(tmpdir(), 'skein-run-'))
    t.teardown(() => rmSync(cwd, { recursive: true }))
    const script = 'cat; pwd; echo "$LC_ALL $HOME" >&2; exit 3'
    const result = await runCommand(['sh', '-c', script], { input: 'Grüße\n', cwd, signal })
    t.deepEqual(result, { code: 3, stdout: `Grüße\n${cwd}\n`, stderr: 'C \n' })
  })

  test(`${method} passes arguments unchanged and tolerates unread input`, async (t) => {
    const args = ['', 'a b', '$HOME', '"']
    const argv = ['sh', '-c', 'printf "%s|" "$@"', 'sh', ...args]
    const result = await runCommand(argv, { input: 'x'.repeat(1_000_000), signal })
    t.deepEqual(result, { code: 0, stdout: '|a b|$HOME|"|', stderr: '' })
  })

  test(`${method} tells a tool that timed out from one that printed nothing`, async (t) => {
    t.deepEqual(await runToExit(['false'], { signal }), { code: 1, stdout: '', stderr: '' })
    await t.throwsAsync(runToExit(['sleep', '60'], { signal, timeoutMs: 50 }), {
      message: 'sleep: was killed',
    })
  })

  test(`${method} returns large output whole, and fails if it has to cut it off`, async (t) => {
    const print = (bytes: number) => runCommand(['head', '-c', `${bytes}`, '/dev/zero'], { signal })
    t.is((await print(1_000_000)).stdout.length, 1_000_000)
    await t.throwsAsync(print(COMMAND_OUTPUT_BYTES_MAX + 1), {
      message: 'head printed more than the limit of 16 MiB',
    })
  })

  testUnless(missingAddon)(`${method} keeps LevelDB's files from a program`, async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'skein-run-'))
    const database = new Level(directory)
    t.teardown(() => database.close().then(() => rmSync(directory, { recursive: true })))
    await database.open()
    const { stdout } = await runCommand(['ls', '-l', '/proc/self/fd/'], { signal })
    t.regex(stdout, / 1 -> /)
    t.false(stdout.includes(directory), stdout)
  })

  test(`${method} kills a program that times out`, async (t) => {
    const slow = await runCommand(['sleep', '60'], { timeoutMs: 100, signal })
    t.is(slow.code, undefined)
  })

  test(`${method} reports a missing program or directory`, async (t) => {
    for (const [argv, cwd] of [
      [['no-such-program'], '/'],
      [['true'], '/no/such/place'],
    ] as const) {
      const error = await t.throwsAsync(runCommand(argv, { cwd, signal }))
      t.like(error, { code: 'UNAVAILABLE', message: `${argv[0]} could not be started` })
    }
  })
}

testUnless(missingAddon)(
  'a detached program replies with one line and then writes to its log',
  async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'skein-run-'))
    t.teardown(() => rmSync(directory, { recursive: true }))
    const log = join(directory, 'log')
    const script = 'read -r word <&4; (echo "has $word" >&3; sleep 0.2; echo later) & echo at once'
    const result = await maybeRunProgram({
      ...{ argv: ['sh', '-c', script], environment: toolEnvironment(), timeoutMs: 10_000 },
      ...{ input: 'begun\n', log },
    })
    t.deepEqual(result, { code: 0, output: 'has begun\n', errors: '' })
    while (!readFileSync(log, 'utf8').includes('later')) await new Promise(setImmediate)
    t.is(readFileSync(log, 'utf8'), 'at once\nlater\n')
  },
)

function checkAddon(): { need: 'addon'; reason: string } | undefined {
  try {
    loadAddon(ADDON_PATH)
    return undefined
  } catch (error) {
    return { need: 'addon', reason: errorText(error) }
  }
}
