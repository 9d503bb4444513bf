import { execFileSync } from 'node:child_process'
import { mkdtemp, readdir, readFile, rm, statfs, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { silentLogger } from '../base/log.ts'
import { testRequiring } from '../base/testing/needs.ts'
import { LevelLogStore } from '../raft/index.ts'
import { ReservedLogStore } from './reserved-log-store.ts'

const MIB = 1024 ** 2

async function openStore(t: ExecutionContext, diskMib?: number) {
  const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-reserved-log-'))
  t.teardown(() => rm(dataDirectory, { recursive: true }))
  if (diskMib !== undefined) {
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${diskMib}m`, 'tmpfs', dataDirectory])
    t.teardown(() => void execFileSync('umount', ['--lazy', dataDirectory]))
  }
  const location = join(dataDirectory, 'raft')
  const store = new ReservedLogStore({ location, dataDirectory, log: silentLogger })
  await store.open()
  const append = (index: number, sizeBytes: number): Promise<void> => {
    const data = new Uint8Array(sizeBytes).fill(index)
    return store.append({ entries: [{ index, term: 1, type: 'normal', data }] })
  }
  return { location, store, append }
}

async function readWriteAheadLog(location: string): Promise<Buffer> {
  const directory = join(location, 'level')
  const names = (await readdir(directory)).filter((name) => name.endsWith('.log'))
  return await readFile(join(directory, names.toSorted().at(-1) ?? ''))
}

test('small writes do not change the size of the write-ahead log', async (t) => {
  const { location, store, append } = await openStore(t)
  const before = await readWriteAheadLog(location)
  for (let index = 1; index <= 20; index += 1) await append(index, 4096)
  t.is((await readWriteAheadLog(location)).length, before.length)
  await store.close()
})

test('the reserve follows the writes into new files, and a plain store reads the log', async (t) => {
  const { location, store, append } = await openStore(t)
  for (let index = 1; index <= 30; index += 1) {
    await append(index, 300_000)
    const bytes = await readWriteAheadLog(location)
    const reservedBytes = bytes.length - bytes.findLastIndex((byte) => byte !== 0)
    t.true(reservedBytes > 0.99 * MIB && reservedBytes < 2.6 * MIB, `${index}: ${reservedBytes}`)
  }
  await store.close()
  const plain = new LevelLogStore({ location })
  t.like(await plain.open(), { lastIndex: 30, tornEntries: 0 })
  const entries = await plain.read(1, 31)
  t.true(entries.every(({ index, data }) => data.length === 300_000 && data.at(-1) === index))
  await plain.close()
})

testRequiring('root', 'mounts')('a burst on a nearly full disk keeps the reserve', async (t) => {
  const { location, store, append } = await openStore(t, 16)
  const { bavail, bsize } = await statfs(location)
  await writeFile(join(location, '../other'), Buffer.alloc(bavail * bsize - 1.125 * MIB))
  for (let index = 1; index <= 16; index += 1) await append(index, 64 * 1024)
  const bytes = await readWriteAheadLog(location)
  t.true(bytes.length - bytes.findLastIndex((byte) => byte !== 0) > 0.99 * MIB)
  await store.close()
})
