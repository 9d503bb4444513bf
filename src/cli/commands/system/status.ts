/**
 * `skein status` summarises the health of the swarm on one screen, with a reason and a suggested
 * fix for each problem.
 */
import { isSiteProblem, type Problem } from '../../../api/problems/problem.ts'
import { isOutage } from '../../../api/problems/severity.ts'
import { siteTitle, sitesText, worstFirst } from '../../../api/problems/site-summaries.ts'
import type { StatusReport } from '../../../api/problems/status-report.ts'
import { printableData } from '../../../base/printable.ts'
import { nameList } from '../../../base/wording.ts'
import { colouriseState } from '../../output/colours.ts'
import { OBJECT_FORMAT_FLAG, type Command } from '../../parser/command.ts'
import { SwarmApi, ignoreNotManager } from '../../../client/swarm-api.ts'
import { withHostChoice } from '../../output/printed-commands.ts'
import { printObject } from '../inspect.ts'
import { standbyText } from '../../output/standby-text.ts'

/** Limits that keep the report on one screen. */
const PROBLEMS_MAX = 8
const SITES_MAX = 6
const STANDBYS_MAX = 6

export const status: Command = {
  usage: '[OPTIONS]',
  short: 'Show the health of the swarm, with suggested fixes for any problems',
  examples: [
    { help: 'See what is wrong, and how to fix it', line: 'skein status' },
    { help: 'Fail a script if there is a problem', line: 'skein status --check' },
    { help: 'See all your swarms at a glance', line: 'skein status --all-contexts' },
  ],
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'check',
      kind: 'boolean',
      help: 'Confirm with the nodes, and exit with status 1 if there is a problem',
    },
    { name: 'all-contexts', kind: 'boolean', help: 'Show one line for the swarm of each context' },
    OBJECT_FORMAT_FLAG,
  ],
  async runOnAllContexts(context, args) {
    if (!args.flag('all-contexts')) return undefined
    return await (await import('./all-contexts.ts')).showAllContexts(context, args)
  },
  async run(context, args) {
    const { client, console } = context
    const api = new SwarmApi(client)
    const query = args.flag('check') ? { confirm: 'true' } : {}
    const report = (await api.status(query)) ?? (await deriveReport(api, context.now()))
    const exitCode = args.flag('check') && failsCheck(report) ? 1 : 0
    if (await printObject(context, args, report)) return exitCode
    const colourise = console.hasColours === true ? colouriseState : (text: string): string => text
    // A place that one part names says nothing about the commands in the others.
    for (const part of reportParts(printableData(report), colourise))
      console.write(withHostChoice(part, context.hostChoice), 'verbatim')
    return exitCode
  },
}

/** Intended states do not count, because an alert for them would never clear. */
export function failsCheck({ Problems }: Pick<StatusReport, 'Problems'>): boolean {
  return Problems.some(({ Intended }) => Intended !== true)
}

/** Builds the report from the objects of a daemon that is too old to build it. */
export async function deriveReport(api: SwarmApi, nowMs: number): Promise<StatusReport> {
  const { localReport, reportFromObjects } = await import('../../../api/problems/status-report.ts')
  const info = await api.info()
  const objects = await Promise.all([
    api.nodes(),
    api.services({ status: 'true' }),
    api.tasks(),
  ]).catch(ignoreNotManager)
  if (objects === undefined) return localReport(info)
  const [nodes, services, tasks] = objects
  return reportFromObjects(info, { nodes, services, tasks }, nowMs)
}

function reportParts(report: StatusReport, colourise: (text: string) => string): string[] {
  const summaryLines = (['Swarm', 'Leader', 'Nodes', 'Services'] as const)
    .filter((name) => report[name] !== '')
    .map((name) => `${`${name}:`.padEnd(10)}${colourise(report[name])}\n`)
  const problemLines = shownProblems(report).map(({ Subject, State, Reason, Advice }) => {
    const reason = Reason === '' ? '' : `: ${Reason}`
    return `\n${Subject} ${colourise(State)}${reason}\n${Advice === '' ? '' : `  → ${Advice}\n`}`
  })
  const hiddenCount = report.Problems.length - problemLines.length
  const footer = hiddenCount > 0 ? `\nand ${hiddenCount} more: skein status --json\n` : ''
  const lists = [...siteLines(report, colourise), ...standbyLines(report)]
  return [...summaryLines, ...lists, ...problemLines, footer]
}

/** Many offline sites leave at least half of the room to the other problems. */
export function shownProblems({ Problems }: Pick<StatusReport, 'Problems'>): Problem[] {
  const all = Problems.toSorted((a, b) => urgency(b) - urgency(a))
  const sites = all.filter(isSiteProblem)
  const room = Math.max(PROBLEMS_MAX / 2, PROBLEMS_MAX - (all.length - sites.length))
  const hidden = new Set(sites.slice(room))
  return all.filter((problem) => !hidden.has(problem)).slice(0, PROBLEMS_MAX)
}

/** Outages come first. Intended states and notices of data that was left behind come last. */
function urgency({ Kind: kind, Intended }: Problem): number {
  if (Intended === true || kind === 'volume-moved' || kind === 'standby-data-kept') return 0
  return isOutage({ kind }) ? 2 : 1
}

/** If there are too many sites to list, those that are online are only counted. */
function siteLines({ Sites: all }: StatusReport, colourise: (text: string) => string): string[] {
  if (all === undefined) return []
  const notable = all.filter(({ State }) => State !== 'online' && State !== 'unknown')
  const wanted = worstFirst(all.length > SITES_MAX ? notable : all)
  const shown = wanted.slice(0, SITES_MAX)
  const nameWidth = Math.max(...shown.map(({ Name }) => siteTitle(Name).length))
  const stateWidth = Math.max(...shown.map(({ State }) => State.length))
  const lines = shown.map(({ Name, State, Nodes, ReadyNodes, DownNodes }) => {
    const down = ReadyNodes > 0 && ReadyNodes < Nodes ? ` (down: ${nameList(DownNodes)})` : ''
    const ready = `${ReadyNodes}/${Nodes} ready${State === 'unknown' ? ' at last contact' : down}`
    return `${siteTitle(Name).padEnd(nameWidth)}  ${colourise(State.padEnd(stateWidth))}  ${ready}`
  })
  return labelledLines(
    'Sites:',
    [colourise(sitesText(all)), ...lines],
    wanted.length - shown.length,
  )
}

/** Standbys that are not ready come first. */
function standbyLines({ Standbys: all = [] }: StatusReport): string[] {
  const sorted = all.toSorted((a, b) => Number(a.State === 'ready') - Number(b.State === 'ready'))
  const lines = sorted.slice(0, STANDBYS_MAX).map(standbyText)
  return labelledLines('Standbys:', lines, all.length - lines.length)
}

function labelledLines(label: string, lines: readonly string[], hiddenCount: number): string[] {
  const all = hiddenCount > 0 ? [...lines, `and ${hiddenCount} more: skein status --json`] : lines
  return all.map((line, index) => `${(index === 0 ? label : '').padEnd(10)}${line}\n`)
}
