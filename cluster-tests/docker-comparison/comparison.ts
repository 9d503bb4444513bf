/**
 * Declares tests that run one scenario against Skein and dockerd and compare the results. See
 * README.md in this directory.
 */
import { appendFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { testRequiring, type Prerequisite } from '../../src/base/testing/needs.ts'
import type { Engine, EngineName, Results } from './engine.ts'
import { startEngine, type EngineOptions } from './engines.ts'

/** A result that is known to differ from dockerd's. */
export interface Difference {
  readonly reason: string
  /** Skein's result, or a pattern that its JSON text matches. */
  readonly skein: unknown
}

/** One line of the file that `SKEIN_TEST_COMPARISON_REPORT` names. */
export interface ScenarioReport {
  readonly name: string
  readonly total: number
  readonly matching: number
  /** The reason for each declared difference, by label. */
  readonly differences: Readonly<Record<string, string>>
}

type Scenario = (engine: Engine) => Promise<void>
type Differences = Readonly<Record<string, Difference>>
type DeclareComparison = (
  title: string,
  scenario: Scenario,
  differences?: Differences,
  /** Additional prerequisites of a run against a live dockerd. */
  liveNeeds?: readonly Prerequisite[],
) => void

/** `live` runs dockerd, and `record` also saves its results. By default, saved results are used. */
const MODE = process.env['SKEIN_TEST_DOCKERD']
const REPORT_PATH = process.env['SKEIN_TEST_COMPARISON_REPORT']
const SCENARIO_TIMEOUT_MS = 300_000

/**
 * Returns a function that declares comparison tests. They share one daemon of each engine, and
 * dockerd's results are saved in `testdata/NAME.json`.
 */
export function comparison(name: string, options: EngineOptions = {}): DeclareComparison {
  if (MODE !== undefined && MODE !== 'live' && MODE !== 'record')
    throw new Error(`SKEIN_TEST_DOCKERD must be "live" or "record", not "${MODE}"`)
  const path = join(import.meta.dirname, 'testdata', `${name}.json`)
  // The saved results include the messages of one major version of the CLI.
  const peer = MODE === undefined ? 'docker-28' : 'dockerd'
  const runtime = options.without === 'crun' ? (['runc'] as const) : []
  const needs = ['docker', 'root', 'busybox', 'namespaces', 'nftables', peer, ...runtime] as const
  const resources = new AsyncDisposableStack()
  const engines: Partial<Record<EngineName, Promise<Engine>>> = {}
  const titles: string[] = []
  test.after.always(() => resources.disposeAsync())

  const runOn = async (engineName: EngineName, scenario: Scenario): Promise<Results> => {
    const engine = await (engines[engineName] ??= startEngine(engineName, options, resources))
    engine.takeResults()
    try {
      await scenario(engine)
      return engine.takeResults()
    } finally {
      await engine.removeAll()
    }
  }

  return (title, scenario, differences = {}, liveNeeds = []) => {
    titles.push(title)
    const declare = testRequiring(...needs, ...(MODE === undefined ? [] : liveNeeds))
    declare.serial(title, async (t) => {
      t.timeout(SCENARIO_TIMEOUT_MS)
      const dockerd = MODE === undefined ? load(path)[title] : await runOn('dockerd', scenario)
      if (dockerd === undefined)
        throw new Error('no saved results for this test; run it with SKEIN_TEST_DOCKERD=record')
      if (MODE === 'record') save(path, titles, { ...load(path), [title]: dockerd })
      compare(t, name, { dockerd, skein: await runOn('skein', scenario), differences })
    })
  }
}

function compare(
  t: ExecutionContext,
  name: string,
  { dockerd, skein, differences }: Record<EngineName, Results> & { differences: Differences },
): void {
  const labels = [...new Set([dockerd, skein, differences].flatMap(Object.keys))]
  const matching = labels.filter((label) => isDeepStrictEqual(skein[label], dockerd[label]))
  const reasons = Object.entries(differences).map(([label, { reason }]) => [label, reason] as const)
  const counts = { total: labels.length, matching: matching.length }
  const report: ScenarioReport = { name, ...counts, differences: Object.fromEntries(reasons) }
  if (REPORT_PATH !== undefined) appendFileSync(REPORT_PATH, `${JSON.stringify(report)}\n`)
  t.log(`${matching.length} of ${labels.length} results match dockerd`)

  const mismatches = labels.flatMap((label) => {
    const difference = differences[label]
    const both = `\n  dockerd: ${JSON.stringify(dockerd[label])}\n  skein:   ${JSON.stringify(skein[label])}`
    if (difference === undefined) return matching.includes(label) ? [] : [`${label}${both}`]
    if (matching.includes(label)) return [`${label}\n  is declared as a difference, but is not one`]
    return fits(skein[label], difference.skein) ? [] : [`${label} (not as declared)${both}`]
  })
  t.not(labels.length, 0, 'the scenario recorded nothing')
  if (mismatches.length > 0) t.fail(mismatches.join('\n'))
}

function fits(result: unknown, expected: unknown): boolean {
  return expected instanceof RegExp
    ? expected.test(JSON.stringify(result))
    : isDeepStrictEqual(result, expected)
}

function load(path: string): Record<string, Results> {
  return existsSync(path) ? (JSON.parse(readFileSync(path, 'utf8')) as Record<string, Results>) : {}
}

/** Saves the results of the tests that still exist, one line per result. */
function save(path: string, titles: readonly string[], saved: Record<string, Results>): void {
  const sections = titles.flatMap((title) => {
    const lines = Object.entries(saved[title] ?? {}).map(
      ([label, value]) => `    ${JSON.stringify(label)}: ${JSON.stringify(value)}`,
    )
    return title in saved ? [`  ${JSON.stringify(title)}: {\n${lines.join(',\n')}\n  }`] : []
  })
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, `{\n${sections.join(',\n')}\n}\n`)
}
