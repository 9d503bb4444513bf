/** Checks that this checkout gives the answers that the recorded releases gave. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { ROOT } from '../../../scripts/daemon-process.ts'
import { testRequiring } from '../../../src/base/testing/needs.ts'
import { packageVersion } from '../../../src/host/program-files.ts'
import { listDifferences } from './differences.ts'
import { normalise } from './normalise.ts'
import { TESTDATA, runScenario, type Answers } from './scenario.ts'

interface IntendedDifference {
  readonly difference: RegExp
  /** A quotation from the upgrade guide's section on the release. */
  readonly guide: string
}

/**
 * The recorded releases, oldest first, each with the intended differences in the release after it.
 * A difference is also allowed in the comparison with every earlier release.
 */
const INTENDED: Readonly<Record<string, readonly IntendedDifference[]>> = {
  '0.3.0': [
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
  ],
  '0.4.0': [
    {
      difference: /^outside a swarm: .*\.Problems\[0\]\.Advice: /,
      guide: 'Many `Advice` texts have changed',
    },
  ],
}

function readRecording(release: string): string {
  return readFileSync(join(TESTDATA, `${release}.json`), 'utf8')
}

const containerTest = testRequiring('root', 'overlays', 'namespaces', 'busybox', 'conmon')

containerTest('the CLI and the daemon give the answers that earlier releases gave', async (t) => {
  const current = normalise(await runScenario(ROOT), packageVersion())
  for (const [position, [release, intended]] of Object.entries(INTENDED).entries()) {
    const recorded = JSON.parse(readRecording(release)) as Answers
    t.deepEqual(
      Object.keys(current),
      Object.keys(recorded),
      `record ${release} again for the changed scenario`,
    )
    const found = listDifferences(recorded, current)
    const allowed = Object.values(INTENDED).slice(position).flat()
    const unintended = found.filter(
      (line) => !allowed.some(({ difference }) => difference.test(line)),
    )
    t.deepEqual(unintended, [], `these values have changed since ${release}`)
    const stale = intended.filter(({ difference }) => !found.some((line) => difference.test(line)))
    t.deepEqual(stale, [], `these intended differences from ${release} no longer occur`)
  }
})

test('the upgrade guide names every intended difference', (t) => {
  const sections = ['docs/guides/upgrading.md', 'docs/reference/older-releases.md'].flatMap(
    (page) => readFileSync(join(ROOT, page), 'utf8').split('\n## '),
  )
  for (const [release, intended] of Object.entries(INTENDED)) {
    const notes = sections.find((section) => section.startsWith(`Upgrading from ${release}`)) ?? ''
    t.deepEqual(
      intended.filter(({ guide }) => !notes.includes(guide)),
      [],
      release,
    )
  }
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
  const recording = readRecording('0.3.0')
  const recorded = normalise(JSON.parse(recording) as Answers, '0.3.0')
  for (const [field, after, before] of PAST_CHANGES) {
    const earlier = normalise(JSON.parse(recording.replaceAll(after, before)) as Answers, '0.2.0')
    const found = listDifferences(earlier, recorded)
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
