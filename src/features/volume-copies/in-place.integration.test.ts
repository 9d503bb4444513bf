import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import test from 'ava'
import { seededRandom } from '../../base/random.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { CopyNodes } from './testing/copy-nodes.ts'
import { changeFiles, describeFiles } from './testing/random-trees.ts'

const rootTest = testRequiring('root', 'mounts')

rootTest('any series of changes is installed in place, and follows no link', async (t) => {
  await using nodes = await CopyNodes.start()
  const [source, copy] = [nodes.path('a/db'), nodes.path('b/db')]
  nodes.write('b/.outside/a', 'not in the volume')
  const outside = nodes.path('b/.outside')
  const untouched = describeFiles(outside)
  nodes.write('a/db/a', '')
  await nodes.copy()
  const { ino } = fs.statSync(copy)
  const random = seededRandom(1)
  for (let round = 0; round < 60; round++) {
    changeFiles(source, { random, count: 1 + random.integer(12), outside })
    await nodes.copy()
    t.deepEqual(describeFiles(copy), describeFiles(source), `round ${round}`)
  }
  t.deepEqual([fs.statSync(copy).ino, describeFiles(outside)], [ino, untouched])
})

test('a copy leaves unchanged files alone, and appends to the stored scan', async (t) => {
  await using nodes = await CopyNodes.start()
  for (let number = 0; number < 50; number++) nodes.write(`a/db/many/${number}`, String(number))
  await nodes.copy()
  const changeTimes = (): unknown[] =>
    ['many', 'many/1'].map((name) => fs.statSync(nodes.path(`b/db/${name}`)).ctimeMs)
  const readScan = (): string => fs.readFileSync(nodes.path('b/.copies/db/scan'), 'utf8')
  const [times, scan] = [changeTimes(), readScan()]
  nodes.write('a/db/many/0', 'changed')
  await nodes.copy()
  t.deepEqual(describeFiles(nodes.path('b/db')), describeFiles(nodes.path('a/db')))
  t.deepEqual(changeTimes(), times)
  t.regex(readScan().replace(scan, ''), /^[^\n]+\n$/)
})

test('a file that gets a link outside the volume during a copy is not patched', async (t) => {
  await using nodes = await CopyNodes.start()
  const original = randomBytes(300_000)
  nodes.write('a/db/table', original)
  await nodes.copy()
  fs.appendFileSync(nodes.path('a/db/table'), 'more')
  nodes.beforeStep = ({ type }) =>
    type === 'install' && fs.linkSync(nodes.path('b/db/table'), nodes.path('b/.backup'))
  await t.throwsAsync(nodes.copy(), { code: 'ABORTED' })
  nodes.beforeStep = () => undefined
  await nodes.copy()
  t.deepEqual(describeFiles(nodes.path('b/db')), describeFiles(nodes.path('a/db')))
  t.true(fs.readFileSync(nodes.path('b/.backup')).equals(original))
})

test('the journal of release 0.4.0, whose new tree links the old files, is finished', async (t) => {
  await using nodes = await CopyNodes.start()
  for (const name of ['table', 'gone']) nodes.write(`b/db/${name}`, 'old rows')
  const incoming = 'b/.copies/db/incoming'
  nodes.write(`${incoming}/tree/added`, 'added')
  fs.linkSync(nodes.path('b/db/table'), nodes.path(`${incoming}/tree/table`))
  nodes.write(`${incoming}/patches`, Buffer.from('\0\0\0\0\0\0\0\0\0\0\0\u0003new'))
  const patches = [{ path: './table', sizeBytes: 8, modifiedNs: '0', patchBytes: 15 }]
  const copy = { nodeId: 'a', copiedAt: '2026-01-01T00:00:00.000Z' }
  const journal = [{ name: 'db', copy, patches, record: {}, identities: [] }]
  nodes.write('b/.copies/.journals/db.json', JSON.stringify(journal))
  await nodes.restart('b')
  t.deepEqual(fs.readdirSync(nodes.path('b/db')), ['added', 'table'])
  t.is(fs.readFileSync(nodes.path('b/db/table'), 'utf8'), 'new rows')
  t.deepEqual(await nodes.inspect('b', 'db'), ['copy'])
})
