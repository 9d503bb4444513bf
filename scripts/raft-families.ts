/**
 * Checks that every family of Raft bugs is covered by a test. The script injects each mutation from
 * `src/raft/testing/families.ts` in turn and runs the test that should detect it.
 *
 *   node scripts/raft-families.ts [--only NAME,NAME] [--write]
 *
 * Each test file first runs without a mutation, and must pass. `--write` regenerates
 * `docs/internals/raft-bug-families.md`. The exit code is 1 if any mutation goes undetected.
 */
import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import {
  familiesPage,
  getMutant,
  MUTATION_CASES,
  type MutationCase,
} from '../src/raft/testing/families.ts'
import { HELP, parseCommandLine } from './usage.ts'

const ROOT = fileURLToPath(new URL('..', import.meta.url))
const AVA = fileURLToPath(new URL('../node_modules/.bin/ava', import.meta.url))
const PRELOAD = new URL('../src/raft/testing/preload-mutant.ts', import.meta.url).href
const PAGE = new URL('../docs/internals/raft-bug-families.md', import.meta.url)

/** Counts of passed and failed tests. */
interface Outcome {
  readonly passed: number
  readonly failed: number
}

const USAGE = 'usage: node scripts/raft-families.ts [--only NAME,NAME] [--write]\n'
const { values } = parseCommandLine(USAGE, {
  options: { only: { type: 'string' }, write: { type: 'boolean', default: false }, help: HELP },
})

function runTests(file: string, titles: readonly string[], mutant?: string): Outcome {
  const matches = titles.flatMap((title) => ['--match', title])
  const injected = { RAFT_MISTAKE: mutant, NODE_OPTIONS: `--import ${PRELOAD}` }
  const { stdout } = spawnSync(AVA, ['--tap', `src/raft/${file}`, ...matches], {
    cwd: ROOT,
    encoding: 'utf8',
    env: { ...process.env, ...(mutant === undefined ? {} : injected) },
  })
  const count = (pattern: RegExp): number => stdout.match(pattern)?.length ?? 0
  return { passed: count(/^ok \d+ - (?!.*# SKIP)/gm), failed: count(/^not ok \d+ - /gm) }
}

/** Returns whether all the tests pass without any mutation. */
function baselinePasses(cases: readonly MutationCase[]): boolean {
  const byFile = Map.groupBy(cases, ({ file }) => file)
  for (const [file, tests] of byFile) {
    const titles = [...new Set(tests.map(({ title }) => title))]
    const { passed, failed } = runTests(file, titles)
    if (failed === 0 && passed === titles.length) continue
    process.stdout.write(`${file}: ${passed} of ${titles.length} tests pass without a mutation\n`)
    return false
  }
  return true
}

function isDetected(testCase: MutationCase): boolean {
  const { mutant, file, title } = testCase
  const { passed, failed } = runTests(file, [title], mutant)
  const detected = failed > 0 && passed === 0
  process.stdout.write(
    `${getMutant(testCase).family} ${mutant}: ${detected ? 'detected' : 'NOT DETECTED'}\n`,
  )
  return detected
}

const names = values.only?.split(',')
const cases = MUTATION_CASES.filter(({ mutant }) => names?.includes(mutant) ?? true)
const detected = baselinePasses(cases) ? cases.filter(isDetected) : []
process.stdout.write(`${detected.length} of ${cases.length} mutations detected\n`)
if (detected.length < cases.length || cases.length === 0) process.exitCode = 1
else if (values.write && names === undefined) writeFileSync(PAGE, familiesPage())
