/** Plays recordings against the daemons of a lab, and says where the answers differ. */
import { setTimeout as sleep } from 'node:timers/promises'
import { ask } from './client.ts'
import type { Answer } from './client.ts'
import { ABSENT, compare } from './compare.ts'
import type { Comparison } from './compare.ts'
import { ON_PURPOSE } from './differences.ts'
import { masked } from './masks.ts'
import type { Exchange, Recording } from './recordings.ts'
import { isDisturbed } from './sequences.ts'
import type { Translation } from './translation.ts'

/** How long tasks and nodes get to be where they were in the recording. */
const SETTLE_MS = 15_000
const POLLED_SETTLE_MS = 45_000
/** Nothing has changed for so long: nothing will. */
const QUIET_MS = 2_500
const POLLED_QUIET_MS = 12_000
const RETRY_MS = 100

/** What tasks and nodes change by themselves. */
const MOVING = /State|Status|Endpoint|Containers|\[\]:|stream|\[\]\.(?:Networks|Slot|NodeID)/

/** Tasks on their way; nothing may happen for seconds, until a health check passes. */
const UNDER_WAY = /"State":"(?:assigned|accepted|preparing|ready|starting)"/

/** Who answers in the place of dockerd. */
export interface Responder {
  readonly translation: Translation
  /** The socket of the node that a recording asks. */
  socketOf(name: string): string
  /** What lets that node join. */
  joinToken(name: string): Promise<string>
  /** Does what happened while somebody recorded the events of the swarm. */
  makeEvents(): Promise<void>
}

/** One place where an answer is another one. */
interface Finding {
  /** `GET /services/<id> .Spec.TaskTemplate.Runtime: "container" → absent` */
  readonly text: string
  /** Why it should be so; undefined: it should not. */
  readonly why: string | undefined
}

/** What became of one command. */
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
  const request = { exchange: await translated(responder, name, exchange), path: '' }
  const path = pathOf(request.exchange)
  const startMs = Date.now()
  let changedMs = startMs
  let before = ''
  for (;;) {
    const answer = await ask(socket, { ...request, path })
    const comparison = compareAnswers(exchange, answer, responder)
    const findings = comparison.differences
      .filter(({ at }) => !isDisturbed(name, `${exchange.path} ${at}`))
      .map((one) => findingOf(name, exchange, one))
    const isMoving = findings.some((one) => one.why === undefined && MOVING.test(one.text))
    const nowMs = Date.now()
    const text = masked(JSON.stringify(answer.body))
    if (text !== before) changedMs = nowMs
    before = text
    const [settleMs, quietMs] = exchange.polled
      ? [POLLED_SETTLE_MS, POLLED_QUIET_MS]
      : [SETTLE_MS, QUIET_MS]
    const isQuiet = nowMs - changedMs > quietMs && !UNDER_WAY.test(text)
    const isOver = nowMs - startMs > settleMs || isQuiet
    if (exchange.method !== 'GET' || !isMoving || isOver) {
      translation.learn(comparison)
      return findings
    }
    await sleep(RETRY_MS)
  }
}

function compareAnswers(exchange: Exchange, answer: Answer, responder: Responder): Comparison {
  const { status, answer: json, lines, text, stream } = exchange
  const recorded = json ?? lines ?? text ?? (stream && differentLines(stream))
  const ours = stream && Array.isArray(answer.body) ? differentLines(answer.body) : answer.body
  if (status !== answer.status) {
    const own = `${answer.status} ${JSON.stringify(answer.body)}`
    const theirs = `${status} ${status < 400 ? '' : JSON.stringify(recorded)}`
    return { differences: [{ at: 'status', recorded: theirs, ours: own }], pairs: [] }
  }
  const type = compare(exchange.type ?? '', answer.type, undefined, 'content type')
  const body = compare(recorded ?? '', ours ?? '', responder.translation.known)
  return { differences: [...type.differences, ...body.differences], pairs: body.pairs }
}

/** How often a program said the same while it was listened to is chance. */
function differentLines(stream: readonly unknown[]): readonly unknown[] {
  return [...new Map(stream.map((line) => [masked(JSON.stringify(line)), line])).values()]
}

function findingOf(
  name: string,
  exchange: Exchange,
  { at, recorded, ours }: Comparison['differences'][number],
): Finding {
  const what = `${exchange.method} ${masked(exchange.path)} ${at}`
  const text = `${what}: ${shown(recorded)} → ${shown(ours)}`
  const purpose = ON_PURPOSE.find(({ where, asked, spoken = exchange.version }) => {
    const isAsked = asked === undefined || asked.includes(name.slice(0, 3))
    return isAsked && spoken === exchange.version && where.test(text)
  })
  return { text, why: purpose?.why }
}

function shown(value: unknown): string {
  return value === ABSENT ? 'absent' : masked(JSON.stringify(value))
}

async function translated(
  responder: Responder,
  name: string,
  exchange: Exchange,
): Promise<Exchange> {
  const { translation } = responder
  const own = translation.value(exchange) as Exchange
  if (own.path === '/events') {
    const since = Date.now() / 1000
    await responder.makeEvents()
    return { ...own, query: { ...own.query, since, until: Date.now() / 1000 } }
  }
  if (own.path === '/swarm/join') return { ...own, body: await joinBody(responder, name, own.body) }
  const { version } = exchange.query ?? {}
  if (typeof version !== 'string' || version === '1') return own
  const known = translation.version(version) ?? (await currentVersion(responder, own.path))
  return { ...own, query: { ...own.query, version: known } }
}

const WHOLE_TOKEN = /^SWMTKN-1-(\w{50})-(\w{25})$/

/** With a token of our swarm, or one that is wrong in the same place. */
async function joinBody(responder: Responder, name: string, body: unknown): Promise<unknown> {
  const { JoinToken: recorded } = body as { readonly JoinToken: string }
  const [, root = '', secret = ''] = WHOLE_TOKEN.exec(recorded) ?? []
  if (root === '') return body
  const token = await responder.joinToken(name)
  const [, , ownRoot, ownSecret] = token.split('-')
  const parts = [
    name.includes('wrong-ca') ? root : ownRoot,
    name.includes('wrong-secret') ? secret : ownSecret,
  ]
  return { ...(body as object), JoinToken: `SWMTKN-1-${parts.join('-')}` }
}

/** For a version that no recorded answer has: what the object has now. */
async function currentVersion(responder: Responder, path: string): Promise<string> {
  const exchange = { method: 'GET', path: path.replace(/\/update$/, ''), status: 200 }
  const { body } = await ask(responder.socketOf(''), { exchange, path: exchange.path })
  return String((body as { readonly Version?: { readonly Index: number } }).Version?.Index)
}

function pathOf({ version, path, query = {} }: Exchange): string {
  const words = Object.entries(query).map(([name, value]) => [
    name,
    typeof value === 'string' ? value : JSON.stringify(value),
  ])
  const prefix = version === undefined ? '' : `/v${version}`
  const search = new URLSearchParams(words).toString()
  return `${prefix}${path}${search === '' ? '' : `?${search}`}`
}
