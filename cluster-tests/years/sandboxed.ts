/** The process that `run.ts` starts in a sandbox. It runs the rounds that are left. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { skein } from '../../scripts/daemon-process.ts'
import { errorText } from '../../src/base/errors.ts'
import { whenInterrupted } from '../harness/sandbox.ts'
import { WEEK_MS } from './clock.ts'
import { readJournal, writeJournal, type Journal, type Round } from './journal.ts'
import { planWeek } from './plan.ts'
import { Site } from './site.ts'
import { Week } from './week.ts'

export interface YearsOptions {
  readonly directory: string
  readonly seed: number
  readonly rounds: number
  /** No round begins after this time. */
  readonly minutes: number
}

const { directory, seed, rounds, minutes } = JSON.parse(process.argv[2] ?? '') as YearsOptions
const earlier = readJournal(directory)
const journal: Journal = earlier ?? {
  ...{ installedMs: Date.now(), nowMs: Date.now(), week: 0, copiedWeek: 0 },
  ...{ rounds: [], failures: [] },
}
const site = new Site(directory)
try {
  await Promise.race([runRounds(), whenInterrupted()])
} catch (error) {
  process.exitCode = 1
  if (process.connected) await recordFailure(error)
}
await site.close()
process.exit()

async function runRounds(): Promise<void> {
  await site.open(journal.nowMs)
  await new Week(site, journal, journal.week).boot(['right', 'right'], site.boxes)
  if (earlier === undefined) await site.install()
  while (journal.rounds.length < rounds && performance.now() < minutes * 60_000) {
    const startMs = performance.now()
    journal.week += 1
    // If this round is interrupted, the next run must not go back in time.
    writeJournal(directory, { ...journal, nowMs: site.nowMs + 2 * WEEK_MS })
    const round = await runRound()
    journal.rounds.push(round)
    journal.nowMs = site.nowMs
    writeJournal(directory, journal)
    const seconds = Math.round((performance.now() - startMs) / 1000)
    process.stdout.write(`round ${journal.rounds.length} (${seconds} s): ${describe(round)}\n`)
  }
}

async function runRound(): Promise<Round> {
  const plan = planWeek(seed, journal.rounds.length + 1)
  const week = new Week(site, journal, journal.week)
  await week.run(plan)
  if (plan.restoresBackup) {
    const weeks = await site.office.restoreWeeks(site.repository.file)
    // After an early cut, the backup may precede the repetition of this week's write.
    const { copiedWeek } = journal
    const count = new Set(weeks.filter((number) => number <= copiedWeek)).size
    if (count !== copiedWeek)
      throw new Error(`the latest backup has ${count} of ${copiedWeek} rows`)
  }
  const { Problems } = await site.boxes[0].status()
  const problems = [...new Set(Problems.map(({ Kind }) => Kind))]
  const usage = site.boxes.map((box) => box.measure())
  return { ...plan, waitedMs: week.waitedMs, problems, usage }
}

function describe({ cut, earlyCutMs, clocks, restoresBackup, problems, usage }: Round): string {
  const each = (field: 'diskBytes' | 'memoryBytes' | 'writtenBytes'): string =>
    usage.map((machine) => Math.round(machine[field] / 2 ** 20)).join('+')
  return [
    `${cut} cut${earlyCutMs === undefined ? '' : ' early'}, clocks ${clocks.join(' and ')}`,
    `disk ${each('diskBytes')}, memory ${each('memoryBytes')}, written ${each('writtenBytes')} MiB`,
    `kept ${usage.map(({ keptVolumes }) => keptVolumes).join('+')}`,
    ...(restoresBackup ? ['backup restored'] : []),
    ...problems,
  ].join('; ')
}

async function recordFailure(cause: unknown): Promise<void> {
  const round = journal.rounds.length + 1
  const failure = `round ${round} ${JSON.stringify(planWeek(seed, round))}: ${errorText(cause)}`
  process.stdout.write(`${failure}\n`)
  // A failed installation leaves nothing to resume.
  if (journal.week === 0) return
  journal.failures.push(failure)
  writeJournal(directory, { ...journal, nowMs: site.nowMs })
  for (const { name, daemon } of site.boxes.filter(({ isUp }) => isUp)) {
    const commands = [
      ['status'],
      ['stack', 'ps', '--no-trunc', 'shop'],
      ['bundle', 'status', 'shop'],
    ]
    const results = await Promise.all(commands.map((command) => skein(daemon, ...command)))
    const text = results.map(({ stdout, stderr }) => stdout + stderr).join('\n')
    writeFileSync(join(directory, `${name}.status`), text)
  }
}
