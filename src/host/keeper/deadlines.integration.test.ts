/** Tests that the real keeper process kills tasks at their deadlines, however it is treated. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { defined } from '../../base/assert.ts'
import { silentLogger } from '../../base/log.ts'
import { testUnless } from '../../base/testing/needs.ts'
import { until } from '../../base/testing/until.ts'
import { lockDataDirectory } from '../../setup/data-directory/data-lock.ts'
import { loadNative, type Native } from '../addon.ts'
import { identifyProcess, isAlive, type ProcessIdentity } from '../process-identity.ts'
import { Keeper, connectToKeeper, stopKeeper } from './keeper.ts'

const HOUR_MS = 3_600_000

const load = loadNative()
const addonTest = testUnless(
  load.type === 'absent' ? { need: 'addon', reason: load.reason } : undefined,
).serial

function native(): Native {
  return defined(load.type === 'loaded' ? load.native : undefined, 'the addon')
}

async function openKeeper(t: ExecutionContext): Promise<{ keeper: Keeper; directory: string }> {
  const directory = mkdtempSync(join(tmpdir(), 'skein-keeper-test-'))
  const found = await Keeper.open({ load, log: silentLogger }, directory)
  if (found.type === 'absent') throw new Error(found.reason)
  t.teardown(async () => {
    await found.keeper.close()
    await stopKeeper(directory)
    rmSync(directory, { recursive: true })
  })
  return { keeper: found.keeper, directory }
}

async function keeperProcess(directory: string): Promise<ProcessIdentity | undefined> {
  const connection = await connectToKeeper(directory)
  const pid = connection?.pid(native())
  connection?.destroy()
  return pid === undefined ? undefined : identifyProcess(pid)
}

/** Starts a process. `ended` resolves to the signal that ended it. */
function startTask(t: ExecutionContext): { process: ProcessIdentity; ended: Promise<unknown> } {
  const child = spawn('sleep', ['600'], { detached: true, stdio: 'ignore' })
  t.teardown(() => void child.kill('SIGKILL'))
  const process = defined(identifyProcess(child.pid ?? 0), 'a process')
  return { process, ended: once(child, 'exit').then(([, signal]) => signal as unknown) }
}

function inMs(delayMs: number): number {
  return native().bootTimeMs() + delayMs
}

addonTest('a task is killed at its latest deadline, with no daemon connected', async (t) => {
  const { keeper } = await openKeeper(t)
  const [due, later] = [startTask(t), startTask(t)]
  await keeper.setDeadline('later', { process: later.process, killAtMs: inMs(HOUR_MS) })
  await keeper.setDeadline('due', { process: due.process, killAtMs: inMs(HOUR_MS) })
  const killAtMs = Math.floor(inMs(100))
  await keeper.setDeadline('due', { process: due.process, killAtMs })
  await keeper.close()
  t.is(await due.ended, 'SIGKILL')
  t.true(inMs(0) >= killAtMs)
  t.true(isAlive(later.process))
})

addonTest('the keeper runs the command that resumes a sandbox', async (t) => {
  const { keeper, directory } = await openKeeper(t)
  const file = join(directory, 'was resumed')
  await keeper.setThaw('sandbox', inMs(0), ['run', '/bin/sh', '-c', ': >"$0"', file])
  await t.notThrowsAsync(until(() => existsSync(file)))
})

addonTest('a process that has only the PID of a task is left alone', async (t) => {
  const { keeper } = await openKeeper(t)
  const [other, due] = [startTask(t), startTask(t)]
  const process = { ...other.process, startTime: '1' }
  await t.throwsAsync(keeper.setDeadline('old', { process, killAtMs: 0 }), { message: /ESRCH/ })
  await keeper.setDeadline('due', { process: due.process, killAtMs: 0 })
  t.is(await due.ended, 'SIGKILL')
  t.true(isAlive(other.process))
})

addonTest('a keeper that has to exit first kills the tasks that have a deadline', async (t) => {
  const lock = async (directory: string): Promise<void> =>
    (await lockDataDirectory(directory)).release()
  for (const makeExit of [stopKeeper, lock]) {
    const { keeper, directory } = await openKeeper(t)
    const { process, ended } = startTask(t)
    await keeper.setDeadline('task', { process, killAtMs: inMs(HOUR_MS) })
    await keeper.close()
    await makeExit(directory)
    t.is(await ended, 'SIGKILL')
  }
})

addonTest('SIGTERM ends the keeper only once it has no deadline left', async (t) => {
  const { keeper, directory } = await openKeeper(t)
  const running = defined(await keeperProcess(directory), 'a keeper')
  const deadline = { process: startTask(t).process, killAtMs: inMs(HOUR_MS) }
  await keeper.setDeadline('task', deadline)
  process.kill(running.pid, 'SIGTERM')
  await keeper.setDeadline('task', deadline)
  t.true(isAlive(running))
  keeper.clearDeadline('task')
  await until(() => !isAlive(running))
  t.true(isAlive(deadline.process))
})

addonTest('a keeper that is killed is restarted and receives the deadlines again', async (t) => {
  const { keeper, directory } = await openKeeper(t)
  const first = defined(await keeperProcess(directory), 'a keeper')
  const task = startTask(t)
  await keeper.setDeadline('task', { process: task.process, killAtMs: inMs(HOUR_MS) })
  const restarted = new Promise<void>((resolve) => keeper.onDeadlineProblem(resolve))
  process.kill(first.pid, 'SIGKILL')
  await restarted
  t.is(keeper.deadlineProblem, undefined)
  await keeper.close()
  t.true(isAlive(task.process))
  await stopKeeper(directory)
  t.is(await task.ended, 'SIGKILL')
})
