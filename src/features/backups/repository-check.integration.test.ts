/** Damages a real repository in several ways, and checks it. */
import { chmodSync, existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { at } from '../../base/assert.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { checkRepository, type CheckRequest } from './repository-check.ts'
import { TestRepository } from './testing/test-repository.ts'

const test = testRequiring('restic').serial

async function start(t: ExecutionContext) {
  const world = new TestRepository(t)
  const { repository } = await world.openOn('a')
  await repository.create()
  const id = await world.upload(repository, 7)
  const scratch = join(world.directory, 'scratch')
  const request = { sampleMebibytes: 8, usesCache: false, packs: [], scratch }
  const check = (more: Partial<CheckRequest> = {}) =>
    checkRepository(repository, { ...request, ...more })
  return { world, repository, id, scratch, check }
}

/** Flips one bit, so a second call repairs the file. */
function flipBit(path: string): void {
  const bytes = readFileSync(path)
  bytes.writeUInt8(bytes.readUInt8(40) ^ 1, 40)
  chmodSync(path, 0o600)
  writeFileSync(path, bytes)
}

test('a check reads data back, and reports a corrupt file until it is repaired', async (t) => {
  const { world, scratch, check } = await start(t)
  const pack = at(world.files('data'), 0)
  flipBit(pack)
  const packs = [basename(pack)]
  const damaged = { sequence: 7, damage: `the data file ${basename(pack)} is corrupt`, packs }
  t.like(await check({ usesCache: true }), damaged)
  t.like(await check({ packs }), damaged)
  flipBit(pack)
  t.like(await check({ packs }), { sequence: 7, damage: undefined })
  t.false(existsSync(scratch))
})

test('a repaired repository works again, although the node has cached its damage', async (t) => {
  const { world, repository, id, check } = await start(t)
  const trees = at(world.files('data'), 1)
  const damageCache = async (): Promise<void> => {
    rmSync(join(world.directory, 'a/cache'), { recursive: true })
    flipBit(trees)
    t.false((await repository.restic.run(['ls', '--no-lock', id])).isOk)
    flipBit(trees)
  }
  await damageCache()
  t.like(await check({ packs: [basename(trees)] }), { damage: undefined })
  t.like(await check({ usesCache: true }), { damage: undefined })
  await damageCache()
  await repository.extract(id, 'db', join(world.directory, 'out'))
  const read = (name: string): Buffer => readFileSync(join(world.directory, name))
  t.true(read('out/db').equals(read('db')))
})

test('a prune that fails because of damage is reported', async (t) => {
  const { world, repository } = await start(t)
  const trees = at(world.files('data'), 1)
  const expired = await world.upload(repository, 8)
  rmSync(join(world.directory, 'a/cache'), { recursive: true })
  flipBit(trees)
  await t.throwsAsync(repository.maybeForget([expired], { prunes: true }), {
    code: 'RUNTIME_FAILED',
  })
})

test("a check finds damage that the node's cache would hide", async (t) => {
  const { world, check } = await start(t)
  for (const kind of ['index', 'snapshots'] as const) {
    const file = at(world.files(kind), 0)
    flipBit(file)
    t.regex((await check()).damage ?? '', /^an? (index|snapshot) file is corrupt/, kind)
    flipBit(file)
  }
  rmSync(at(world.files('data'), 0))
  t.like(await check(), { damage: 'some of its data is missing' })
  rmSync(world.path, { recursive: true })
  await t.throwsAsync(check(), { code: 'NOT_FOUND' })
})

test('a snapshot that is made with the clock behind has the time of the floor', async (t) => {
  const world = new TestRepository(t)
  const { repository } = await world.openOn('a')
  await repository.create()
  world.floorMs = Date.parse('2080-01-02T03:04:05Z')
  await world.upload(repository)
  t.regex(await world.restic('snapshots', '--json'), /"time":"2080-01-02T03:04:05Z"/)
})
