import { spawnSync } from 'node:child_process'
import { globSync, readFileSync } from 'node:fs'
import test from 'ava'
import { parse } from 'yaml'
import { CI_TESTS, ON_DEMAND_TESTS } from './extended.ts'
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
