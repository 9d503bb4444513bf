/** Tests what the real keeper process tells a standby about a task. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { defined } from '../../base/assert.ts'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { testUnless } from '../../base/testing/needs.ts'
import { timeoutSignal, until } from '../../base/testing/until.ts'
import { loadNative } from '../addon.ts'
import { identifyProcess } from '../process-identity.ts'
import { Keeper, connectToKeeper, stopKeeper } from './keeper.ts'
import { askWitness } from './witness.ts'

const HOST = '127.254.62.1'

const load = loadNative()
const addonTest = testUnless(
  load.type === 'absent' ? { need: 'addon', reason: load.reason } : undefined,
).serial

async function setUp(t: ExecutionContext) {
  const directory = mkdtempSync(join(tmpdir(), 'skein-keeper-test-'))
  const found = await Keeper.open({ load, log: silentLogger }, directory)
  if (found.type === 'absent') throw new Error(found.reason)
  const child = spawn('sleep', ['600'], { stdio: 'ignore' })
  t.teardown(async () => {
    child.kill('SIGKILL')
    await found.keeper.close()
    await stopKeeper(directory)
    rmSync(directory, { recursive: true })
  })
  const process = defined(identifyProcess(child.pid ?? 0), 'a process')
  const freezerPath = join(directory, 'a freezer')
  writeFileSync(freezerPath, 'THAWED\n')
  found.keeper.setWitness(
    ['not an address', HOST],
    [
      { pairId: 'plain', process, freezerPath: undefined },
      { pairId: 'db', process, freezerPath },
    ],
  )
  await until(async () => (await confirmed()) === 'plain,db')
  return { keeper: found.keeper, directory, child, freezerPath }
}

async function confirmed(): Promise<string> {
  const query = { host: HOST, pairIds: ['plain', 'db', 'd', 'x'.repeat(2_000)] }
  return [...(await askWitness(systemClock, query, timeoutSignal()))].join()
}

addonTest('the keeper confirms a task only while it is alive and not frozen', async (t) => {
  const { child, freezerPath } = await setUp(t)
  for (const text of ['FROZEN\n', 'FREEZING\n', 'populated 1\nfrozen 1\n', '']) {
    writeFileSync(freezerPath, text)
    t.is(await confirmed(), 'plain', text)
  }
  writeFileSync(freezerPath, 'populated 1\nfrozen 0\n')
  await until(async () => (await confirmed()) === 'plain,db')
  child.kill('SIGSTOP')
  await until(async () => (await confirmed()) === '')
  child.kill('SIGKILL')
  await once(child, 'exit')
  t.is(await confirmed(), '')
})

addonTest('a new keeper confirms the same tasks, until the daemon withdraws them', async (t) => {
  const { keeper, directory } = await setUp(t)
  const pid = async () => {
    const connection = await connectToKeeper(directory)
    const found = load.type === 'loaded' ? connection?.pid(load.native) : undefined
    connection?.destroy()
    return found
  }
  const first = defined(await pid(), 'the keeper')
  process.kill(first, 'SIGKILL')
  await until(async () => ((await pid()) ?? first) !== first && (await confirmed()) === 'plain,db')
  keeper.setWitness([HOST], [])
  await until(async () => (await confirmed()) === '')
  t.not(await pid(), undefined)
})
