/** Tests which of a real restic's locks are removed, and what happens to an upload without one. */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { at } from '../../base/assert.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { until } from '../../base/testing/until.ts'
import { maybeRemoveLocks } from './abandoned-locks.ts'
import { SILENCE_MS } from './lock-records.ts'
import { TestRepository } from './testing/test-repository.ts'

const test = testRequiring('root', 'namespaces', 'restic').serial

/** Starts an upload that waits for input, as if on a machine called `name`. */
async function holdLock(
  t: ExecutionContext,
  world: TestRepository,
  name: string,
): Promise<ChildProcess> {
  const count = world.files('locks').length
  const script = 'echo "$0" >/proc/sys/kernel/hostname; exec restic --no-cache backup --stdin'
  const child = spawn('unshare', ['--uts', 'sh', '-ec', script, name], { env: world.env })
  t.teardown(() => void child.kill('SIGKILL'))
  await until('a lock', () => world.files('locks').length > count)
  return child
}

async function cutPower(child: ChildProcess): Promise<void> {
  child.kill('SIGKILL')
  await once(child, 'exit')
}

test("another machine's lock stays until it has been silent for hours", async (t) => {
  const world = new TestRepository(t)
  const first = await world.openOn('a')
  await first.repository.create()
  // To restic, a clone's live lock looks the same: it has this host name, and an unknown PID.
  await cutPower(await holdLock(t, world, hostname()))
  t.false(await maybeRemoveLocks(first.repository.restic, first.locks))
  world.skippedMs += SILENCE_MS.shared / 2
  await first.locks.saveAges()
  world.skippedMs += SILENCE_MS.shared

  const { repository, locks } = await world.openOn('a')
  t.false(await maybeRemoveLocks(repository.restic, locks), 'time without a daemon does not count')
  world.skippedMs += SILENCE_MS.shared / 2
  const live = await holdLock(t, world, hostname())
  t.false(await maybeRemoveLocks(repository.restic, locks), 'a new lock protects the old one')
  t.is(world.files('locks').length, 2)
  live.stdin?.end('data')
  await once(live, 'exit')
  t.true(await maybeRemoveLocks(repository.restic, locks))
  t.deepEqual(world.files('locks'), [])
})

test("a node's own lock is removed as soon as its restic has ended", async (t) => {
  const world = new TestRepository(t)
  const before = await world.openOn('a')
  await before.repository.create()
  const id = await world.upload(before.repository)
  const orphan = await holdLock(t, world, before.locks.name)
  const { repository, locks } = await world.openOn('a')
  t.false(await maybeRemoveLocks(repository.restic, locks))
  await cutPower(orphan)
  await world.restic('unlock')
  t.is(world.files('locks').length, 1, 'another restic does not take the name for its own')
  t.true(await repository.maybeForget([id], { prunes: true }))
  t.deepEqual([...world.files('locks'), ...world.files('data')], [])
})

test('a prune removes the temporary files of a restic that has ended', async (t) => {
  const world = new TestRepository(t)
  const { repository } = await world.openOn('a')
  await repository.create()
  const id = await world.upload(repository)
  const unfinished = ['data/ab', 'index', 'snapshots', 'locks'].map((directory) => {
    return join(world.path, directory, `${'ab'.repeat(32)}-tmp-123456`)
  })
  const foreign = join(world.path, 'index', 'notes-tmp-1')
  const paths = [...unfinished, foreign]
  for (const path of paths) writeFileSync(path, 'partial')
  t.true(await repository.maybeForget([id], { prunes: true }))
  t.deepEqual(paths.filter(existsSync), [foreign])
})

test('a lock that cannot be read is removed in the end', async (t) => {
  const world = new TestRepository(t)
  const { repository, locks } = await world.openOn('a')
  await repository.create()
  writeFileSync(join(world.path, 'locks', 'a'.repeat(64)), '')
  t.false(await maybeRemoveLocks(repository.restic, locks))
  world.skippedMs += SILENCE_MS.shared
  t.true(await maybeRemoveLocks(repository.restic, locks))
  t.deepEqual(world.files('locks'), [])
})

test('a snapshot whose data was deleted is incomplete, and the next one is whole', async (t) => {
  const world = new TestRepository(t)
  const { repository } = await world.openOn('a')
  await repository.create()
  let losses = 0
  const isComplete = (id: string) => repository.isComplete(id, () => losses++)
  const first = await world.upload(repository)
  // A prune deletes the files of an upload whose lock it does not see.
  rmSync(at(world.files('data'), 0))
  t.false(await isComplete(first))
  t.true(await isComplete(await world.upload(repository, 2)))
  t.is(losses, 1)
  t.regex(await world.restic('check', '--read-data'), /no errors were found/)
})
