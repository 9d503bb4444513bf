/** Checks that this checkout gives the answers that release 0.3.0 gave. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { ROOT } from '../../../scripts/daemon-process.ts'
import { testRequiring } from '../../../src/base/testing/needs.ts'
import { listDifferences } from './differences.ts'
import { normalise } from './normalise.ts'
import { TESTDATA, runScenario, type Answers } from './scenario.ts'

const RELEASE = '0.3.0'

/** Intended differences. `guide` quotes the upgrade guide's section on the recorded release. */
const INTENDED: readonly { readonly difference: RegExp; readonly guide: string }[] = []

const recording = readFileSync(join(TESTDATA, `${RELEASE}.json`), 'utf8')
const recorded = JSON.parse(recording) as Answers
const containerTest = testRequiring('root', 'overlays', 'namespaces', 'busybox', 'conmon')

containerTest(`the CLI and the daemon give the answers that ${RELEASE} gave`, async (t) => {
  const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as {
    version: string
  }
  const current = normalise(await runScenario(ROOT), version)
  t.deepEqual(Object.keys(current), Object.keys(recorded), 'record the changed scenario again')
  const found = listDifferences(recorded, current)
  const unintended = found.filter(
    (line) => !INTENDED.some(({ difference }) => difference.test(line)),
  )
  t.deepEqual(unintended, [], 'these values have changed')
  const stale = INTENDED.filter(({ difference }) => !found.some((line) => difference.test(line)))
  t.deepEqual(stale, [], 'these intended differences no longer occur')
})

test('the upgrade guide names every intended difference', (t) => {
  const sections = readFileSync(join(ROOT, 'docs/guides/upgrading.md'), 'utf8').split('\n## ')
  const notes = sections.find((section) => section.startsWith(`Upgrading from ${RELEASE}`)) ?? ''
  t.deepEqual(
    INTENDED.filter(({ guide }) => !notes.includes(guide)),
    [],
  )
})
