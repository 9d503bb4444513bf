import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { NODE_LABELS } from '../../src/cli/commands/node/label-warnings.ts'
import { gauge } from '../../src/monitoring/collector.ts'
import { buildLabelsPage } from './labels-page.ts'
import { findLimits } from './limits-page.ts'
import { metricTable } from './metrics-page.ts'
import { describeKinds } from './problems-page.ts'
import { ROOT, buildReferencePages } from './reference-pages.ts'

test('the generated reference pages are up to date', async (t) => {
  for (const [path, text] of await buildReferencePages()) {
    t.is(readFileSync(join(ROOT, path), 'utf8'), text, `${path} is out of date; run "npm run docs"`)
  }
})

test('every label has an effect, and every node label is listed', (t) => {
  const page = buildLabelsPage()
  const rows = [...page.matchAll(/^\| `(skein\.\S+)` \| (.*?) \| (.*?) \|/gm)]
  for (const [, label = '', , effect = ''] of rows) t.regex(effect, /^[A-Z].+\.$/, label)
  t.deepEqual(
    rows.flatMap(([, label = '', object]) => (object === 'node' ? [label] : [])).toSorted(),
    NODE_LABELS.toSorted(),
  )
})

test('a problem kind needs a meaning, advice and a category', (t) => {
  const source = `
    // It is
    // lost. → Find it.
    'node-lost',
    'node-bare',
    // It has no advice.
    'node-mute',
    // It is odd. → Look.
    'odd',`
  t.deepEqual(describeKinds(['node-lost'], source), [
    { kind: 'node-lost', category: 'Nodes', meaning: 'It is lost.', advice: 'Find it.' },
  ])
  t.throws(() => describeKinds(['node-bare'], source), { message: /needs a comment/ })
  t.throws(() => describeKinds(['node-mute'], source), { message: /needs a comment/ })
  t.throws(() => describeKinds(['odd'], source), { message: /CATEGORIES/ })
})

test('a metric has the labels of its signature, and needs a help text', (t) => {
  const rows = metricTable([gauge('up{job,site}', 'It is up.', () => 1)]).split('\n')
  t.is(rows.at(-1), '| `up` | gauge | `job`, `site` | It is up. |')
  t.throws(() => metricTable([gauge('up', '', () => 1)]), { message: /needs a help text/ })
})

test("a limit has its constant's value, in the unit of its name", (t) => {
  const source = `
    const MIB = 2 ** 20
    /**
     * A reason for developers.
     * @limit logs Log file. Older lines
     * are dropped.
     */
    const FILE_BYTES_MAX = 16 * MIB
    /** @limit services Name. */
    services: { pattern: /a/, lengthMax: 1_063 },
    /** @limit nodes Wait. */
    export const WAIT_MS = 90_000
    /** @limit networks Silence. */
    const SILENCE_S = 3_600`
  t.deepEqual(findLimits(source), [
    { section: 'logs', item: 'Log file', value: '16 MiB', note: 'Older lines are dropped.' },
    { section: 'services', item: 'Name', value: '1,063 characters', note: '' },
    { section: 'nodes', item: 'Wait', value: '90 seconds', note: '' },
    { section: 'networks', item: 'Silence', value: '60 minutes', note: '' },
  ])
})

test('a limit whose value cannot be read is an error', (t) => {
  const find = (section: string, line: string) => () =>
    findLimits(`/** @limit ${section} Item. */\n${line}`)
  t.throws(find('nowhere', 'const A_MAX = 1'), { message: /unknown section/ })
  t.throws(find('nodes', 'function run() {'), { message: /not followed by a constant/ })
  t.throws(find('nodes', 'const A_MAX = IMPORTED'), { message: /IMPORTED is not defined/ })
  t.throws(find('nodes', "const A_MAX = 'many'"), { message: /not a number/ })
})
