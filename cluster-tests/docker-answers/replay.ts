/** Replays recordings against the daemons under test and reports where the responses differ. */
import { setTimeout as sleep } from 'node:timers/promises'
import { sendRequest, type ApiResponse } from './client.ts'
import { ABSENT, compare, type Comparison } from './compare.ts'
import { INTENTIONAL_DIFFERENCES } from './differences.ts'
import { masked } from './masks.ts'
import type { Exchange, Recording } from './recordings.ts'
import { isUnreliable } from './sequences.ts'
import type { Translation } from './translation.ts'

/** How long tasks and nodes may take to reach their recorded state. */
const SETTLE_MS = 15_000
const POLLED_SETTLE_MS = 45_000
/** A response that has not changed for this long is considered final. */
const STABLE_MS = 2_500
const POLLED_STABLE_MS = 12_000
const RETRY_MS = 100

/** Matches the fields that change on their own as tasks and nodes converge. */
const CONVERGING = /State|Status|Endpoint|Containers|\[\]:|stream|\[\]\.(?:Networks|Slot|NodeID)/

/**
 * Matches tasks that are still starting. Their status can stay the same for seconds while a health
 * check runs.
 */
const STARTING = /"State":"(?:assigned|accepted|preparing|ready|starting)"/

/** The server that responds in place of dockerd. */
export interface Responder {
  readonly translation: Translation
  /** Returns the socket of the node that a recording is addressed to. */
  socketOf(name: string): string
  /** Returns the join token for the node that a recording is addressed to. */
  joinToken(name: string): Promise<string>
  /** Repeats the operations that took place while the swarm's events were being recorded. */
  generateEvents(): Promise<void>
}

/** One difference between a response and its recording. */
interface Finding {
  /** For example, `GET /services/<id> .Spec.TaskTemplate.Runtime: "container" → absent`. */
  readonly text: string
  /** The reason if the difference is intentional; otherwise undefined. */
  readonly why: string | undefined
}

/** The result of replaying one command. */
export interface Outcome {
  readonly recording: Recording
  readonly findings: readonly Finding[]
}

export async function replay(responder: Responder, recording: Recording): Promise<Outcome> {
  const findings: Finding[] = []
  for (const exchange of recording.exchanges) {
    findings.push(...(await replayExchange(responder, recording.name, exchange)))
  }
  return { recording, findings }
}

async function replayExchange(
  responder: Responder,
  name: string,
  exchange: Exchange,
): Promise<readonly Finding[]> {
  const socket = responder.socketOf(name)
  const { translation } = responder
  const request = { exchange: await translateExchange(responder, name, exchange), path: '' }
  const path = buildPath(request.exchange)
  const startMs = Date.now()
  let changedMs = startMs
  let previousText = ''
  for (;;) {
    const response = await sendRequest(socket, { ...request, path })
    const comparison = compareResponses(exchange, response, responder)
    const findings = comparison.differences
      .filter(({ at }) => !isUnreliable(name, `${exchange.path} ${at}`))
      .map((difference) => toFinding(name, exchange, difference))
    const isConverging = findings.some(
      (difference) => difference.why === undefined && CONVERGING.test(difference.text),
    )
    const nowMs = Date.now()
    const text = masked(JSON.stringify(response.body))
    if (text !== previousText) changedMs = nowMs
    previousText = text
    const [settleMs, stableMs] = exchange.polled
      ? [POLLED_SETTLE_MS, POLLED_STABLE_MS]
      : [SETTLE_MS, STABLE_MS]
    const isStable = nowMs - changedMs > stableMs && !STARTING.test(text)
    const isDone = nowMs - startMs > settleMs || isStable
    if (exchange.method !== 'GET' || !isConverging || isDone) {
      translation.learn(comparison)
      return findings
    }
    await sleep(RETRY_MS)
  }
}

function compareResponses(
  exchange: Exchange,
  response: ApiResponse,
  responder: Responder,
): Comparison {
  const { status, answer: json, lines, text, stream } = exchange
  const recorded = json ?? lines ?? text ?? (stream && distinctLines(stream))
  const ours = stream && Array.isArray(response.body) ? distinctLines(response.body) : response.body
  if (status !== response.status) {
    const actual = `${response.status} ${JSON.stringify(response.body)}`
    const expected = `${status} ${status < 400 ? '' : JSON.stringify(recorded)}`
    return { differences: [{ at: 'status', recorded: expected, ours: actual }], pairs: [] }
  }
  const type = compare(exchange.type ?? '', response.type, undefined, 'content type')
  const body = compare(recorded ?? '', ours ?? '', responder.translation.knownIds)
  return { differences: [...type.differences, ...body.differences], pairs: body.pairs }
}

/** Removes duplicate lines, since the number of repeats depends on timing. */
function distinctLines(stream: readonly unknown[]): readonly unknown[] {
  return [...new Map(stream.map((line) => [masked(JSON.stringify(line)), line])).values()]
}

function toFinding(
  name: string,
  exchange: Exchange,
  { at, recorded, ours }: Comparison['differences'][number],
): Finding {
  const subject = `${exchange.method} ${masked(exchange.path)} ${at}`
  const text = `${subject}: ${formatValue(recorded)} → ${formatValue(ours)}`
  const rule = INTENTIONAL_DIFFERENCES.find(
    ({ where, commands, apiVersion = exchange.version }) => {
      const isListed = commands === undefined || commands.includes(name.slice(0, 3))
      return isListed && apiVersion === exchange.version && where.test(text)
    },
  )
  return { text, why: rule?.why }
}

function formatValue(value: unknown): string {
  return value === ABSENT ? 'absent' : masked(JSON.stringify(value))
}

async function translateExchange(
  responder: Responder,
  name: string,
  exchange: Exchange,
): Promise<Exchange> {
  const { translation } = responder
  const translated = translation.translateValue(exchange) as Exchange
  if (translated.path === '/events') {
    const since = Date.now() / 1000
    await responder.generateEvents()
    return { ...translated, query: { ...translated.query, since, until: Date.now() / 1000 } }
  }
  if (translated.path === '/swarm/join')
    return { ...translated, body: await translateJoinBody(responder, name, translated.body) }
  const { version } = exchange.query ?? {}
  if (typeof version !== 'string' || version === '1') return translated
  const ourVersion =
    translation.translateVersion(version) ?? (await currentVersion(responder, translated.path))
  return { ...translated, query: { ...translated.query, version: ourVersion } }
}

const TOKEN_PATTERN = /^SWMTKN-1-(\w{50})-(\w{25})$/

/** Substitutes our swarm's join token, keeping any part that was deliberately wrong. */
async function translateJoinBody(
  responder: Responder,
  name: string,
  body: unknown,
): Promise<unknown> {
  const { JoinToken: recorded } = body as { readonly JoinToken: string }
  const [, root = '', secret = ''] = TOKEN_PATTERN.exec(recorded) ?? []
  if (root === '') return body
  const token = await responder.joinToken(name)
  const [, , ourRoot, ourSecret] = token.split('-')
  const parts = [
    name.includes('wrong-ca') ? root : ourRoot,
    name.includes('wrong-secret') ? secret : ourSecret,
  ]
  return { ...(body as object), JoinToken: `SWMTKN-1-${parts.join('-')}` }
}

/** Fetches an object's current version, for when no recorded response contains the version. */
async function currentVersion(responder: Responder, path: string): Promise<string> {
  const exchange = { method: 'GET', path: path.replace(/\/update$/, ''), status: 200 }
  const { body } = await sendRequest(responder.socketOf(''), { exchange, path: exchange.path })
  return String((body as { readonly Version?: { readonly Index: number } }).Version?.Index)
}

function buildPath({ version, path, query = {} }: Exchange): string {
  const parameters = Object.entries(query).map(([name, value]) => [
    name,
    typeof value === 'string' ? value : JSON.stringify(value),
  ])
  const prefix = version === undefined ? '' : `/v${version}`
  const search = new URLSearchParams(parameters).toString()
  return `${prefix}${path}${search === '' ? '' : `?${search}`}`
}
