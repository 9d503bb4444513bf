import { spawn } from 'node:child_process'
import { getEventListeners } from 'node:events'
import { readdirSync } from 'node:fs'
import { mkdir, mkdtemp, rename, rm, rmdir, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { systemClock } from '../../base/clock.ts'
import { testUnless } from '../../base/testing/needs.ts'
import { timeoutSignal, until } from '../../base/testing/until.ts'
import { loadNative } from '../../host/addon.ts'
import { identifyProcess, type ProcessIdentity } from '../../host/process-identity.ts'
import { readKernelFile } from '../operations/kernel-file.ts'
import { readExitIfDead, waitForExit } from './exit-watch.ts'
import { TaskFiles } from './task-files.ts'

const load = loadNative()
const testWithAddon = testUnless(
  load.type === 'absent' ? { need: 'addon', reason: load.reason } : undefined,
)

async function taskFiles(t: ExecutionContext, pid: number): Promise<TaskFiles> {
  const files = new TaskFiles(await mkdtemp(join(tmpdir(), 'skein-exit-watch-')))
  t.teardown(() => rm(files.directory, { recursive: true }))
  await mkdir(files.exitDirectory)
  await files.writeProcess(identifyProcess(pid) as ProcessIdentity)
  return files
}

/** Starts a task without a monitor, and returns once its exit is being awaited. */
async function watchSleeper(t: ExecutionContext, prepare?: (files: TaskFiles) => Promise<void>) {
  const child = spawn('sleep', ['1000'])
  t.teardown(() => child.kill())
  const files = await taskFiles(t, child.pid as number)
  await prepare?.(files)
  const delays: number[] = []
  const after = (delayMs: number, callback: () => void) => {
    delays.push(delayMs)
    return systemClock.after(Math.min(delayMs, 10), callback)
  }
  const abort = new AbortController()
  const exit = waitForExit(files, { ...systemClock, after }, abort.signal)
  await until('the wait to begin', () => getEventListeners(abort.signal, 'abort').length > 0)
  return { child, files, delays, exit, abort }
}

testWithAddon(
  'a running task needs no timer, and its exit is noticed without an exit file',
  async (t) => {
    const { child, delays, exit } = await watchSleeper(t)
    t.deepEqual(delays, [])
    child.kill()
    t.deepEqual(await exit, { exitCode: undefined, outOfMemory: false })
  },
)

testWithAddon('a cancelled wait closes its pidfd', async (t) => {
  const { child, exit, abort } = await watchSleeper(t)
  const isWatched = () =>
    readdirSync('/proc/self/fdinfo').some((fd) =>
      readKernelFile(`/proc/self/fdinfo/${fd}`).includes(`\nPid:\t${child.pid}\n`),
    )
  t.true(isWatched())
  abort.abort()
  await t.throwsAsync(exit, { code: 'ABORTED' })
  await until(() => !isWatched())
})

for (const [kind, marker] of [
  ['conmon', (files: TaskFiles) => `--exit-dir=${files.exitDirectory}`],
  ['the sh monitor', (files: TaskFiles) => files.exit],
] as const) {
  test(`the exit code is kept if ${kind} is slow to write it`, async (t) => {
    const { child, files, delays, exit } = await watchSleeper(t)
    const script = 'read -r code; echo "$code" >"$1.tmp"; mv "$1.tmp" "$1"'
    const monitor = spawn('sh', ['-c', script.replaceAll('$1', files.exit), marker(files)])
    t.teardown(() => monitor.kill())
    let hasEnded = false
    void exit.then(() => (hasEnded = true))
    child.kill()
    await until(() => hasEnded || delays.filter((delayMs) => delayMs < 100).length > 100)
    monitor.stdin.end('0\n')
    t.like(await exit, { exitCode: 0 })
  })
}

test('an exit file is found by a rescan if its directory cannot be watched', async (t) => {
  const { files, exit } = await watchSleeper(t, ({ exitDirectory }) => rmdir(exitDirectory))
  await mkdir(files.exitDirectory)
  await writeFile(`${files.exit}.new`, '7')
  await rename(`${files.exit}.new`, files.exit)
  t.like(await exit, { exitCode: 7 })
})

test('running out of memory is reported once, while the task is still running', async (t) => {
  const files = await taskFiles(t, process.pid)
  let reports = 0
  const exit = waitForExit(files, systemClock, timeoutSignal(), () => (reports += 1))
  await writeFile(join(files.exitDirectory, 'oom'), '')
  await until('the report', () => reports > 0)
  await writeFile(files.exit, '0')
  t.like(await exit, { outOfMemory: true })
  t.is(reports, 1)
})

test('after a reboot, nothing waits for an exit file', async (t) => {
  const files = await taskFiles(t, process.pid)
  await files.writeProcess({ pid: process.pid, startTime: '1', bootId: 'the last one' })
  const clock = { ...systemClock, after: () => t.fail('a timer was started') }
  t.deepEqual(await readExitIfDead(files, clock), { exitCode: undefined, outOfMemory: false })
})
