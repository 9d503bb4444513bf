/**
 * Killed at any moment of a load or a fetch, a store is consistent, and the work goes on where it was.
 * `SKEIN_ROUNDS` is how often. A seed repeats a run as far as a machine repeats its times.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, writeFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import test from 'ava'
import { seededRandom } from '../../base/random.ts'
import { TEST_SEED } from '../../base/testing/seed.ts'
import { dockerArchive, tarOf, temporaryDirectory } from '../testing/image-fixtures.ts'
import { load, open } from '../testing/store-steps.ts'

const ROUNDS = Number(process.env['SKEIN_ROUNDS'] ?? 2)
/** Longest time that a process gets, in milliseconds; more each time, until one finishes. */
const LIFE_MS = 500
const LIFE_MS_MAX = 60_000
/** A machine that is ten times slower takes ten rounds more for that. */
const LIFE_GROWTH = 1.25

const PROGRAM = fileURLToPath(new URL('../testing/work-and-die.ts', import.meta.url))

/** Runs the program for `lifeMs` after it is ready. Returns what it fetched if it finished. */
async function runAndKill(words: readonly string[], lifeMs: number): Promise<number | undefined> {
  const child = spawn(process.execPath, ['--no-warnings', PROGRAM, ...words], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const closed = once(child, 'close')
  const lines: string[] = []
  for await (const line of createInterface(child.stdout)) {
    lines.push(line)
    if (line === 'ready') void sleep(lifeMs).then(() => child.kill('SIGKILL'))
  }
  await closed
  if (!lines.includes('ready')) throw new Error('the store did not open')
  const done = lines.find((line) => line.startsWith('done'))
  return done === undefined ? undefined : Number(done.split(' ')[1])
}

for (const action of ['load', 'fetch']) {
  test.serial(
    `a store that is killed ${ROUNDS} times during a ${action} is consistent`,
    async (t) => {
      t.log({ seed: TEST_SEED })
      const random = seededRandom(TEST_SEED)
      await using directory = await temporaryDirectory()
      const { path } = directory
      const files = Array.from({ length: 40 }, (_, index) => ({
        path: `files/${index}`,
        content: Buffer.from(random.bytes(600_000)),
      }))
      const archive = dockerArchive(['app:1'], [tarOf(files.slice(0, 20)), tarOf(files.slice(20))])
      writeFileSync(`${path}/image.tar`, archive)
      {
        await using seed = await open(`${path}/seed`)
        await load(seed, archive)
      }
      let finished = 0
      let resumed = 0
      let lifeMs = LIFE_MS
      for (let round = 0; round < ROUNDS; round++) {
        const words = [action, `${path}/store`, `${path}/seed`, `${path}/image.tar`]
        const bytes = await runAndKill(words, random.integer(Math.round(lifeMs)))
        lifeMs = bytes === undefined ? Math.min(LIFE_MS_MAX, lifeMs * LIFE_GROWTH) : LIFE_MS
        if (bytes !== undefined && bytes < 0.9 * archive.length) resumed++
        await using store = await open(`${path}/store`)
        const left = readdirSync(`${path}/store/layers`).filter(
          (name) => !/^[0-9a-f]{64}$/.test(name),
        )
        t.deepEqual(left, [], `round ${round}; seed ${TEST_SEED}`)
        const images = await store.list()
        if (bytes !== undefined) t.is(images.length, 1)
        for (const { tags } of images) {
          // Each blob and layer is compared with its digest on the way.
          for await (const piece of await store.commands.save(tags)) void piece
        }
        finished += images.length
        if (images.length > 0) await store.remove('app:1')
      }
      t.log({ finished, resumed })
      t.true(ROUNDS < 50 || finished > 0)
      t.true(ROUNDS < 50 || action === 'load' || resumed > 0, 'a fetch goes on where it was')
    },
  )
}
