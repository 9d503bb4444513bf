import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { emptyScan, loadScan, noteChange, saveScan, type StoredScan } from './scan-file.ts'
import { ScannedFiles, type FileScan } from './scanned-files.ts'

/** Returns a file with a segment for each letter. */
function fileOf(letters: string): FileScan {
  const segments = letters.split('').map((letter, index) => ({ index, keys: letter.repeat(1_000) }))
  return { stamp: letters, segments }
}

function change(scan: StoredScan, letters: string): StoredScan {
  noteChange(scan, '1:1', scan.files.get('1:1'))
  const files = new ScannedFiles()
  files.set('1:1', fileOf(letters))
  return { ...scan, files }
}

async function setUp(t: ExecutionContext): Promise<string> {
  const directory = fs.mkdtempSync(join(tmpdir(), 'skein-scan-'))
  t.teardown(() => fs.rmSync(directory, { recursive: true }))
  await saveScan(join(directory, 'scan'), change(emptyScan(), 'abc'))
  return join(directory, 'scan')
}

const load = async (path: string): Promise<unknown> => (await loadScan(path, [])).files.get('1:1')

test('only the changed segments are appended, and the file stays bounded', async (t) => {
  const path = await setUp(t)
  const { size } = fs.statSync(path)
  await saveScan(path, change(await loadScan(path, []), 'axc'))
  t.is(Math.round((fs.statSync(path).size - size) / 1_000), 1)
  t.deepEqual(await load(path), fileOf('axc'))
  for (let round = 0; round < 60; round++)
    await saveScan(path, change(await loadScan(path, []), round % 2 === 0 ? 'def' : 'ghi'))
  t.true(fs.statSync(path).size < 100_000)
  t.deepEqual(await load(path), fileOf('ghi'))
})

test('two copies that save the same scan do not mix their segments', async (t) => {
  const path = await setUp(t)
  const [first, second] = [await loadScan(path, []), await loadScan(path, [])]
  await saveScan(path, change(first, 'xbc'))
  await saveScan(path, change(second, 'aby'))
  t.deepEqual(await load(path), fileOf('aby'))
})

test('nothing is appended to an incomplete line', async (t) => {
  const path = await setUp(t)
  fs.appendFileSync(path, '["1:1",{"sta')
  await saveScan(path, change(await loadScan(path, []), 'axc'))
  t.deepEqual(await load(path), fileOf('axc'))
})
