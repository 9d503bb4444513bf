/** `cluster-tests/on-demand/prometheus.test.ts` also runs the example against real nodes. */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import test from 'ava'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { alertRules, readExample, usedMetrics } from './queries.ts'

function promtool(...args: readonly string[]): {
  readonly status: number | null
  readonly output: string
} {
  const { status, stdout, stderr } = spawnSync('promtool', args, {
    cwd: import.meta.dirname,
    encoding: 'utf8',
  })
  return { status, output: stdout + stderr }
}

testRequiring('promtool')('the alert rules pass their tests', (t) => {
  const { status, output } = promtool('test', 'rules', 'alerts.test.yml')
  t.is(status, 0, output)
})

testRequiring('promtool')('the Prometheus configuration is valid', (t) => {
  const { status, output } = promtool('check', 'config', '--syntax-only', 'prometheus.yml')
  t.is(status, 0, output)
})

test('every alert rule has a test in which it fires', (t) => {
  const tested = new Set(readExample('alerts.test.yml').match(/(?<=- alertname: )\w+/g))
  t.deepEqual(
    [...tested].toSorted(),
    alertRules()
      .map(({ alert }) => alert)
      .toSorted(),
  )
})

test('the rules and the dashboard use only documented metrics', (t) => {
  const reference = readFileSync('docs/reference/metrics.md', 'utf8')
  const names = usedMetrics().map((name) => name.replace(/_(?:bucket|sum|count)$/, ''))
  t.true(names.includes('skein_problems') && names.includes('process_resident_memory_bytes'))
  t.deepEqual(
    names.filter((name) => !reference.includes(`| \`${name}\` |`)),
    [],
  )
})
