/**
 * Tests that the image store stays consistent and resumes its work if its process is killed at any
 * point during a load or fetch. `SKEIN_ROUNDS` sets the number of kills. The seed makes a run
 * reproducible, apart from differences in the machine's timing.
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
import { dockerArchive, buildTar, temporaryDirectory } from '../testing/image-fixtures.ts'
import { load, open } from '../testing/store-helpers.ts'

const ROUNDS = Number(process.env['SKEIN_ROUNDS'] ?? 2)
/**
 * Initial limit on how long the child process may run before it is killed. The limit grows each
 * round until a process finishes.
 */
const INITIAL_LIFETIME_MS = 500
const MAX_LIFETIME_MS = 60_000
/** With this factor, a machine that is ten times slower needs ten more rounds. */
const LIFETIME_GROWTH = 1.25

const PROGRAM = fileURLToPath(new URL('../testing/run-until-killed.ts', import.meta.url))

/**
 * Kills the program `lifetimeMs` after it is ready. Returns the number of bytes fetched if the
 * program finished before it was killed.
 */
async function runAndKill(
  args: readonly string[],
  lifetimeMs: number,
): Promise<number | undefined> {
  const child = spawn(process.execPath, ['--no-warnings', PROGRAM, ...args], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const closed = once(child, 'close')
  const lines: string[] = []
  for await (const line of createInterface(child.stdout)) {
    lines.push(line)
    if (line === 'ready') void sleep(lifetimeMs).then(() => child.kill('SIGKILL'))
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
      const archive = dockerArchive(
        ['app:1'],
        [buildTar(files.slice(0, 20)), buildTar(files.slice(20))],
      )
      writeFileSync(`${path}/image.tar`, archive)
      {
        await using source = await open(`${path}/seed`)
        await load(source, archive)
      }
      let finished = 0
      let resumed = 0
      let lifetimeMs = INITIAL_LIFETIME_MS
      for (let round = 0; round < ROUNDS; round++) {
        const args = [action, `${path}/store`, `${path}/seed`, `${path}/image.tar`]
        const bytes = await runAndKill(args, random.integer(Math.round(lifetimeMs)))
        lifetimeMs =
          bytes === undefined
            ? Math.min(MAX_LIFETIME_MS, lifetimeMs * LIFETIME_GROWTH)
            : INITIAL_LIFETIME_MS
        if (bytes !== undefined && bytes < 0.9 * archive.length) resumed++
        await using store = await open(`${path}/store`)
        const leftovers = readdirSync(`${path}/store/layers`).filter(
          (name) => !/^[0-9a-f]{64}$/.test(name),
        )
        t.deepEqual(leftovers, [], `round ${round}; seed ${TEST_SEED}`)
        const images = await store.list()
        if (bytes !== undefined) t.is(images.length, 1)
        for (const { tags } of images) {
          // Saving verifies the digest of every blob and layer.
          for await (const piece of await store.commands.save(tags)) void piece
        }
        finished += images.length
        if (images.length > 0) await store.remove('app:1')
      }
      t.log({ finished, resumed })
      t.true(ROUNDS < 50 || finished > 0)
      t.true(ROUNDS < 50 || action === 'load' || resumed > 0, 'a fetch resumes where it stopped')
    },
  )
}
