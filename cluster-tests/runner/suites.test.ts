import { spawnSync } from 'node:child_process'
import { globSync, readFileSync, readdirSync } from 'node:fs'
import test from 'ava'
import { parse } from 'yaml'
import { shuffle } from './commit-order.ts'
import { FILE_SETS, TOO_LONG_FOR_SLICE, sliceWindowMs } from './file-sets.ts'
import { CI_TESTS, ON_DEMAND_TESTS } from './suites.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'

const suitesOf = (workflow, job) =>
  parse(readFileSync(`.github/workflows/${workflow}`, 'utf8')).jobs[job].strategy.matrix.suite

test('the workflows run every extended suite', (t) => {
  t.deepEqual(
    [suitesOf('ci.yml', 'extended'), suitesOf('nightly.yml', 'on-demand')],
    [CI_TESTS, ON_DEMAND_TESTS].map((suites) => suites.map(({ name }) => name)),
  )
})

testRequiring('actionlint')('actionlint accepts the workflows', (t) => {
  const files = globSync('.github/workflows/*.yml')
  const { status, stdout } = spawnSync('actionlint', files, { encoding: 'utf8' })
  t.deepEqual({ status, stdout }, { status: 0, stdout: '' })
})

test('each commit starts the long suite with its own files, and every file gets a turn', (t) => {
  const files = FILE_SETS.long.files()
  const slice = (seed) => shuffle(files, String(seed)).slice(0, 10)
  t.deepEqual(slice(1), slice(1))
  t.notDeepEqual(slice(1), slice(2))
  const covered = new Set(Array.from({ length: 300 }, (_, seed) => slice(seed)).flat())
  t.deepEqual([...covered].toSorted(), files)
})

test('the slice draws from every long file that is not listed as too long', (t) => {
  const files = [...FILE_SETS['long-slice'].files(), ...TOO_LONG_FOR_SLICE]
  t.deepEqual(files.toSorted(), FILE_SETS.long.files())
})

test('the slice starts files for three minutes, or until the deadline of the CI run', (t) => {
  const windows = [undefined, '2000', '1060', '1000'].map((time) => sliceWindowMs(time, 1_000_000))
  t.deepEqual(windows, [180_000, 180_000, 60_000, 0])
})

test('the testing page maps every source folder, and names every suite', (t) => {
  const page = readFileSync('docs/internals/testing.md', 'utf8')
  const section = page.slice(page.indexOf('## Extended tests'), page.indexOf('## Prerequisites'))
  const folders = readdirSync('src', { withFileTypes: true }).filter((entry) => entry.isDirectory())
  const names = [
    ...folders.map(({ name }) => `src/${name}/`),
    ...[...CI_TESTS, ...ON_DEMAND_TESTS].map(({ name }) => name),
  ]
  t.deepEqual(
    names.filter((name) => !section.includes(`\`${name}\``)),
    [],
  )
})
