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
const INTENDED: readonly { readonly difference: RegExp; readonly guide: string }[] = [
  {
    difference: /\/packs\/prepare \{\} body\.message: "(.*): image .*" -> "\1"$/,
    guide: 'A message that already quotes its cause no longer repeats it',
  },
  {
    difference: /^errors: GET \/skein\/images\/plan /,
    guide: 'without `image` returns 400 instead of 404',
  },
  { difference: /\.Plugins\.Log\b/, guide: '`Plugins.Log` in `info` lists `journald`' },
  {
    difference:
      /^errors: POST \/skein\/(?:bundles|dry-run|validate)\b.* body\.message: .*invalid_type/,
    guide: 'An invalid request body gets a sentence instead of the validator',
  },
]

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

/** Values that changed after 0.2.0: the field, its recorded JSON, and its JSON in 0.2.0. */
const PAST_CHANGES = [
  ['output.Services', '4/4 converged', '4/4 as wanted'],
  ['output.Swarm', 'n1 is not part of a swarm', 'n1 is in no swarm (inactive)'],
  ['.Command', /sh -c '(echo \\"a b\\"; exec serve)'/g, 'sh -c $1'],
  ['.Config.Hostname', '"Hostname":"<short id of web.1>"', '"Hostname":""'],
  ['.HostConfig.Ulimits', '"Ulimits":[]', '"Ulimits":null'],
  ['solo/json body.Config.Volumes', '"Volumes":null', '"Volumes":{}'],
  ['.Mounts[0].Mode', '"Mode":"z"', '"Mode":""'],
  ['ingress body.Containers', /"Containers":\{"<id.*?\}\}/g, '"Containers":{}'],
] as const

test('the comparison finds each kind of value that has changed in the past', (t) => {
  for (const [field, after, before] of PAST_CHANGES) {
    const earlier = normalise(JSON.parse(recording.replaceAll(after, before)) as Answers, '0.2.0')
    const found = listDifferences(earlier, normalise(recorded, RELEASE))
    t.true(
      found.some((line) => line.includes(field)),
      field,
    )
  }
})

test('the comparison allows a new field, but not a removed field or a new list item', (t) => {
  t.deepEqual(listDifferences({ step: { a: 1, b: [] } }, { step: { b: [2], c: 3 } }), [
    'step a: 1 -> undefined',
    'step b[0]: undefined -> 2',
  ])
})
