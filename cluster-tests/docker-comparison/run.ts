/**
 * Runs every comparison test against a live dockerd, then prints how many results match and each
 * remaining difference.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ScenarioReport } from './comparison.ts'

function printSummary(reports: readonly ScenarioReport[]): void {
  const count = (group: readonly ScenarioReport[]): string => {
    const matching = group.reduce((sum, report) => sum + report.matching, 0)
    const total = group.reduce((sum, report) => sum + report.total, 0)
    return `${matching} of ${total} results match dockerd`
  }
  for (const [name, group] of Map.groupBy(reports, (report) => report.name)) {
    process.stdout.write(`\n${name}: ${count(group)}\n`)
    const differences = group.flatMap((report) => Object.entries(report.differences))
    for (const [reason, entries] of Map.groupBy(differences, ([, text]) => text)) {
      process.stdout.write(`  ${reason}\n${entries.map(([label]) => `    ${label}\n`).join('')}`)
    }
  }
  process.stdout.write(`\ntotal: ${count(reports)}\n`)
}

const directory = mkdtempSync(join(tmpdir(), 'skein-comparison-'))
const reportPath = join(directory, 'report.jsonl')
const files = globSync('cluster-tests/docker-comparison/*.test.ts')
const { status } = spawnSync('npx', ['ava', '--config', 'cluster-tests/ava.config.js', ...files], {
  stdio: 'inherit',
  env: { SKEIN_TEST_DOCKERD: 'live', ...process.env, SKEIN_TEST_COMPARISON_REPORT: reportPath },
})
if (existsSync(reportPath)) {
  const lines = readFileSync(reportPath, 'utf8').trimEnd().split('\n')
  printSummary(lines.map((line) => JSON.parse(line) as ScenarioReport))
}
rmSync(directory, { recursive: true })
process.exitCode = status ?? 1
