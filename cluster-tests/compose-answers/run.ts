/** Compares Skein's reading of generated projects with that of `docker compose config`. */
import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { gzipSync } from 'node:zlib'
import { HELP, exitWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { askCompose, installCompose } from './compose-program.ts'
import { compare, type Verdict } from './meaning.ts'
import { generateProject } from './projects.ts'

const USAGE = `Usage: node cluster-tests/compose-answers/run.ts [OPTIONS]

Compare Skein with Docker Compose on generated projects. Exits with status 1 if Skein gives one
another meaning, or refuses one without a line and a reason. Requires micromamba.

  --first SEED  The seed of the first project (default: 0)
  --count N     The number of projects (default: 5000)
  --show        Print the files of each project
  --record      Save the projects that Compose accepts as the sample for "npm test"
  -h, --help    Show this help
`

const print = (text: string): boolean => process.stdout.write(`${text}\n`)
const { values } = parseCommandLine(USAGE, {
  options: {
    first: { type: 'string', default: '0' },
    count: { type: 'string', default: '5000' },
    show: { type: 'boolean', default: false },
    record: { type: 'boolean', default: false },
    help: HELP,
  },
})
if (!/^\d+ \d+$/.test(`${values.first} ${values.count}`))
  exitWithUsage(USAGE, '--first and --count must be numbers')
if (spawnSync('micromamba', ['--version']).error !== undefined) {
  print('skipped: micromamba is needed to install Compose from conda-forge')
  process.exit(0)
}

const [program, older] = [installCompose('5.5.1'), installCompose('5.1.4')]
const verdicts: Verdict[] = []
const sample: string[] = []
for (let index = 0; index < Number(values.count); index++) {
  const project = generateProject(Number(values.first) + index)
  const answer = askCompose(program, project)
  const verdict = compare(project, answer, () => askCompose(older, project))
  verdicts.push(verdict)
  if (values.show)
    for (const [name, text] of Object.entries(project.files)) print(`==> ${name}\n${text}`)
  const differs =
    verdict.outcome === 'FAILED' || verdict.outcome === 'only the older Compose agrees'
  if (values.show || differs) print(`seed ${project.seed}: ${verdict.outcome}\n${verdict.detail}`)
  if ('config' in answer && !differs)
    sample.push(JSON.stringify({ project, answer, outcome: verdict.outcome }))
}
for (const [outcome, group] of Map.groupBy(verdicts, (verdict) => verdict.outcome)) {
  print(`${group.length} ${outcome}`)
  if (outcome !== 'only Skein refuses' && outcome !== 'Compose is ambiguous') continue
  const reasons = Map.groupBy(group, ({ detail }) =>
    detail
      .replace(/\n.*/s, '')
      .replace(/^(?:\S+: )+/, '')
      .replaceAll(/"[^"]*"?/g, '"…"'),
  )
  for (const [reason, { length }] of reasons) print(`  ${length} ${reason}`)
}
if (values.record)
  writeFileSync(
    new URL('recorded.jsonl.gz', import.meta.url),
    gzipSync(sample.join('\n'), { level: 9 }),
  )
process.exitCode = Number(verdicts.some(({ outcome }) => outcome === 'FAILED'))
