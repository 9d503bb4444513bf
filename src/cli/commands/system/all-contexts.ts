/** `skein status --all-contexts`. The dashboard's list of swarms shows the same summaries. */
import { hash } from 'node:crypto'
import { isOutage } from '../../../api/problems/severity.ts'
import type { Problem } from '../../../api/problems/problem.ts'
import type { NodeJson } from '../../../api/nodes/node-json.ts'
import type { ServiceJson } from '../../../api/services/service-json.ts'
import { systemClock } from '../../../base/clock.ts'
import { deadline, rejectOnAbort } from '../../../base/deadline.ts'
import { errorText } from '../../../base/errors.ts'
import { printableLine } from '../../../base/printable.ts'
import { byName, truncate } from '../../../base/wording.ts'
import { ignoreStatus } from '../../../client/connection-errors.ts'
import type { ApiClient } from '../../../client/connection.ts'
import { SwarmApi, filterQuery } from '../../../client/swarm-api.ts'
import { moreProblemsText, stacksText } from '../../../client/swarm-summary.ts'
import type { StackSummary, SwarmSummary } from '../../../client/swarm-summary.ts'
import { ACCESS_HEADER } from '../../../http/callers.ts'
import { STACK_LABEL } from '../../../store/specs/spec.ts'
import { AllContexts } from '../../client/all-contexts.ts'
import { NoManagerError } from '../../client/failover/manager-failover.ts'
import { hostFlag } from '../../client/hosts.ts'
import type { CliEnvironment } from '../../environment.ts'
import { tableText } from '../../output/table.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { usageError, type Console } from '../../parser/command.ts'
import { stopSignal } from '../../stop-signal.ts'
import { printObject } from '../inspect.ts'
import { deriveReport, failsCheck, shownProblems } from './status.ts'

/** Covers the whole list, whatever the number of contexts and of their hosts. */
const TIMEOUT_SECONDS = 20

/** Limits for the cells of the table. JSON has the whole text. */
const RELEASES_LENGTH_MAX = 24
const STACKS_LENGTH_MAX = 60
const PROBLEM_LENGTH = { min: 40, max: 240 }

const EXIT_INTERRUPTED = 130

const HEALTH_BY_STATE = new Map<string, SwarmSummary['Health']>([
  ['locked', 'locked'],
  ['inactive', 'no swarm'],
])

interface SummaryOptions {
  /** Whether a swarm that seems healthy confirms that with its nodes. */
  readonly confirms: boolean
  /** Makes the daemons mask text that may hold secrets. */
  readonly isMasked?: boolean
  readonly signal: AbortSignal
}

export async function showAllContexts(cli: CliEnvironment, args: Arguments): Promise<number> {
  const flag = hostFlag(cli.hostChoice)
  if (flag !== undefined) throw usageError(`--all-contexts and ${flag} cannot be used together`)
  using all = new AllContexts(cli, { isLongLived: false })
  // Ctrl-C does not reach the `ssh` processes, so this process must live to end them.
  const signal = stopSignal(cli.interruption())
  const confirms = args.flag('check')
  const names = [...all.contexts.keys()]
  const summaries = await Promise.all(
    names.map((name) => summarise(all, name, { confirms, signal })),
  )
  if (signal.aborted) return EXIT_INTERRUPTED
  if (args.text('format')) for (const summary of summaries) await printObject(cli, args, summary)
  else cli.console.write(summaryTable(summaries, cli.console), 'verbatim')
  return confirms && summaries.some(({ Health }) => Health !== 'healthy') ? 1 : 0
}

/** Any failure, even a response that makes no sense, affects only this swarm's line. */
export async function summarise(
  all: AllContexts,
  Context: string,
  options: SummaryOptions,
): Promise<SwarmSummary> {
  using timeout = deadline(systemClock, TIMEOUT_SECONDS * 1000, Context, options.signal)
  const { signal } = timeout
  try {
    const answer = ask(all.client(Context, 'status'), { ...options, signal })
    return { Context, ...(await rejectOnAbort(signal, answer)) }
  } catch (error) {
    return {
      Context,
      Host: all.contexts.get(Context)?.host ?? '',
      Health: 'unreachable',
      Problem: signal.aborted ? `no answer within ${TIMEOUT_SECONDS} seconds` : failureText(error),
      Problems: [],
      Releases: [],
      Stacks: null,
    }
  }
}

function failureText(error: unknown): string {
  if (error instanceof NoManagerError) return error.reasons
  const isMalformed = error instanceof TypeError || error instanceof SyntaxError
  return `${isMalformed ? 'its response is invalid: ' : ''}${errorText(error)}`
}

/** Sends one request at a time, because each further connection starts a process on both ends. */
async function ask(
  client: ApiClient,
  { confirms, isMasked = false, signal }: SummaryOptions,
): Promise<Omit<SwarmSummary, 'Context'>> {
  const api = new SwarmApi(client)
  const { Swarm: swarm, ServerVersion } = await api.info(signal)
  const query = confirms ? { confirm: 'true' } : {}
  const headers = isMasked ? { [ACCESS_HEADER]: 'read' } : {}
  const report =
    (await client
      .request('GET /skein/status', { query, headers, signal })
      .catch(ignoreStatus(404))) ?? (await deriveReport(api, systemClock.wallMs()))
  const failing = report.Problems.filter((problem) => failsCheck({ Problems: [problem] }))
  const Problems = [...new Set([...shownProblems({ Problems: failing }), ...failing])]
  const nodes = swarm.ControlAvailable
    ? ((await client.get('/nodes', {}, signal)) as NodeJson[])
    : []
  const releases = nodes.map(({ Description }) => Description.Engine.EngineVersion)
  const outsideHealth = HEALTH_BY_STATE.get(swarm.LocalNodeState)
  return {
    Host: client.host,
    Health: outsideHealth ?? healthOf(Problems),
    Problem: (outsideHealth ? [report.Swarm] : Problems.slice(0, 1).map(problemText)).join(''),
    Problems,
    Releases: distinct([ServerVersion, ...releases]),
    Stacks: swarm.ControlAvailable ? await stacksOf(client, signal) : null,
  }
}

function healthOf(problems: readonly Problem[]): SwarmSummary['Health'] {
  if (problems.some(({ Kind: kind }) => isOutage({ kind }))) return 'unhealthy'
  return problems.length > 0 ? 'degraded' : 'healthy'
}

function problemText({ Subject, State, Reason }: Problem): string {
  return `${Subject} ${State}${Reason === '' ? '' : `: ${Reason}`}`
}

async function stacksOf(client: ApiClient, signal: AbortSignal): Promise<StackSummary[]> {
  const query = filterQuery({ label: [STACK_LABEL] })
  const services = (await client.get('/services', query, signal)) as ServiceJson[]
  const bundles = await client.request('GET /skein/bundles', { signal }).catch(ignoreStatus(404))
  const stacks = Map.groupBy(services, ({ Spec }) => Spec.Labels?.[STACK_LABEL] ?? '')
  return distinct([...stacks.keys()]).map((Name) => {
    const specs = (stacks.get(Name) ?? []).map(({ Spec }) => Spec.TaskTemplate.ContainerSpec)
    const Images = distinct(specs.map((spec) => spec.Image.replace(/@.*/, '')))
    const bundle = bundles?.find((applied) => applied.Name === Name)
    const Version = bundle
      ? `bundle ${bundle.Version}${bundle.Incomplete === true ? ', incomplete' : ''}`
      : imagesVersion(Images)
    return { Name, Version, Images }
  })
}

/** Many images do not fit in a line, but their checksum still shows which swarms differ. */
function imagesVersion(images: readonly string[]): string {
  const tags = distinct(images.map((image) => /:([^/]{1,20})[^/]*$/.exec(image)?.[1] ?? 'latest'))
  if (tags.length === 1) return tags.join('')
  if (images.length <= 2) return images.map((image) => image.replace(/.*\//, '')).join(', ')
  return `${images.length} images, ${hash('sha256', images.join()).slice(0, 6)}`
}

function distinct(texts: readonly string[]): string[] {
  return [...new Set(texts.filter(Boolean).map(String))].toSorted(byName)
}

function cell(text: string, length: number): string {
  return truncate(printableLine(text), length)
}

/** The problem comes last, and gets the room that the other columns leave on a terminal. */
function summaryTable(summaries: readonly SwarmSummary[], console: Console): string {
  const table = (room: number): string => {
    const rows = summaries.map((summary) => {
      const more = moreProblemsText(summary)
      return {
        Context: summary.Context,
        Health: summary.Health,
        Release: cell(summary.Releases.join(', ') || 'unknown', RELEASES_LENGTH_MAX),
        Stacks: cell(stacksText(summary), STACKS_LENGTH_MAX),
        Problem: cell(summary.Problem, room - more.length) + more,
      }
    })
    const columns = [
      ['CONTEXT', 'Context'],
      ['HEALTH', 'Health', 'state'],
      ['RELEASE', 'Release'],
      ['STACKS', 'Stacks'],
      ['PROBLEM', 'Problem'],
    ] as const
    return tableText(rows, columns, console).replaceAll(/ +$/gm, '')
  }
  const whole = table(PROBLEM_LENGTH.max)
  const room = console.columns - whole.indexOf('PROBLEM')
  return room < PROBLEM_LENGTH.max ? table(Math.max(room, PROBLEM_LENGTH.min)) : whole
}
