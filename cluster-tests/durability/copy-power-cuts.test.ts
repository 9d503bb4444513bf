/**
 * Cuts a standby's power between two file operations of a copy. Without its primary, it must then
 * have the old version or the new one, and be able to take over.
 */
import { createHook } from 'node:async_hooks'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { ExecutionContext } from 'ava'
import { at } from '../../src/base/assert.ts'
import { seededRandom, type Random } from '../../src/base/random.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import {
  changeFiles,
  describeFiles,
  editFile,
} from '../../src/features/volume-copies/testing/random-trees.ts'
import { TestPair } from '../../src/features/volume-copies/testing/test-pair.ts'
import { PowerDisk } from '../harness/power-disk.ts'

const diskTest = testRequiring('root', 'mounts').serial

const DISK_MIB = 512
const TABLES = ['table', 'index', 'log']
/** The messages after which the power is cut, in turn. Most cuts fall in the installation. */
const STEPS = ['install', 'build', 'install', 'confirm', 'install', 'fetch', 'install']

/** Counts the process's file operations in each step, and calls `onOperation` before each. */
async function copy(
  pair: TestPair,
  onOperation?: (step: string, number: number) => void,
): Promise<ReadonlyMap<string, number>> {
  const counts = new Map<string, number>()
  let step = ''
  pair.beforeMessage = (type) => void (step = STEPS.includes(type) ? type : step)
  const hook = createHook({
    init(_, type) {
      if (!type.startsWith('FSREQ')) return
      const number = counts.get(step) ?? 0
      counts.set(step, number + 1)
      onOperation?.(step, number)
    },
  }).enable()
  await pair.connect().finally(() => hook.disable())
  pair.disconnect()
  return counts
}

function syncFile(path: string): void {
  const file = fs.openSync(path, 'r')
  fs.fsyncSync(file)
  fs.closeSync(file)
}

/** Lets the disk store part of what is pending, as it may at any time, and then switches it off. */
function switchOff(disk: PowerDisk, random: Random): void {
  const stored = random.integer(3)
  // Syncing a new file commits all metadata, without the content of other files.
  if (stored > 0) fs.writeFileSync(join(disk.path, 'commit'), 'x', { flush: true })
  if (stored > 1) syncFile(join(disk.path, 'volumes/db', at(TABLES, random.integer(3))))
  fs.writeFileSync(join(disk.path, 'unsynced'), 'x')
  disk.switchOff()
}

/** Returns whether the installation was committed and not finished. */
async function reboot({ b }: TestPair, disk: PowerDisk): Promise<boolean> {
  await b.close()
  await disk.cutPower()
  // A new boot ID would make the stored scans invalid.
  for (const path of fs.globSync(join(disk.path, 'volumes/.copies/db/scan*'))) fs.rmSync(path)
  const hasJournal = fs.existsSync(join(disk.path, 'volumes/.copies/.journals/db.json'))
  await b.reboot()
  return hasJournal
}

async function cutRepeatedly(t: ExecutionContext, cuts: number): Promise<readonly string[]> {
  using disk = new PowerDisk(DISK_MIB)
  await using pair = await TestPair.start({}, { b: disk.path })
  const { disks, b } = pair
  const [source, standby] = [disks.path('a/db'), disks.path('b/db')]
  const random = seededRandom(cuts)
  for (const name of TABLES) disks.write(`a/db/${name}`, random.bytes(300_000))
  fs.mkdirSync(join(source, 'files'))
  await copy(pair)
  const outcomes: string[] = []
  for (let round = 0; outcomes.length < cuts; round++) {
    // A copy that only patches files is synced in another way.
    const change = (): void => {
      for (const name of TABLES) editFile(join(source, name), random)
      if (round % 2 === 1)
        changeFiles(join(source, 'files'), { random, count: 10, outside: '/nonexistent' })
    }
    const step = at(STEPS, round % STEPS.length)
    change()
    const position = random.integer((await copy(pair)).get(step) ?? 1)
    const old = describeFiles(standby)
    t.deepEqual(old, describeFiles(source))
    change()
    await copy(pair, (current, number) => {
      if (current === step && number === position) switchOff(disk, random)
    })
    // This copy took fewer operations than the one before.
    if (!disk.isOff) continue
    const hadJournal = await reboot(pair, disk)

    const where = `round ${round}, operation ${position} of ${step}`
    t.false(fs.existsSync(join(disk.path, 'unsynced')), where)
    const found = describeFiles(standby)
    const isOld = isDeepStrictEqual(found, old) && !hadJournal && step !== 'confirm'
    if (!isOld) t.deepEqual(found, describeFiles(source), where)
    t.deepEqual([b.copy.state, await disks.inspect('b', 'db')], ['current', ['copy']], where)
    outcomes.push(`${step}: ${isOld ? 'old' : 'new'}${hadJournal ? ', from the journal' : ''}`)
  }
  t.deepEqual(b.copy.keptAs, [])
  await b.run()
  for (const [outcome, { length }] of Map.groupBy(outcomes.toSorted(), String))
    t.log(`${length} × ${outcome}`)
  return outcomes
}

diskTest('power cuts during copies leave a whole version', async (t) => {
  t.true((await cutRepeatedly(t, 20)).includes('install: new, from the journal'))
})

diskTest('200 power cuts during copies each leave a whole version (long)', async (t) => {
  t.timeout(3_600_000)
  const outcomes = await cutRepeatedly(t, 200)
  for (const outcome of ['old', 'new, from the journal', 'new'])
    t.true(outcomes.includes(`install: ${outcome}`), outcome)
})
