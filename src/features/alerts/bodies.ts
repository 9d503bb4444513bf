/** The request that each type of webhook expects. See docs/reference/alerts.md. */
import { wallTimeText } from '../../base/clock.ts'
import type { WebhookSpec, WebhookType } from '../../store/tables/webhooks.ts'
import { FITS, discordPayload, slackPayload, teamsPayload, type ChatText } from './chat-formats.ts'
import { droppedText, textsOf, titleOf } from './message-text.ts'
import { REJECTED_KIND, TEST_KIND, isResult, severityOf } from './message.ts'
import type { Message, Notice } from './message.ts'

/** Recording a delivery may remove one row for each notice, all in one transaction. */
const NOTICES_MAX = 150

/**
 * Alertmanager resolves an alert that is not repeated within this time. Its default of five minutes
 * would resolve every alert whenever the uplink or the quorum is lost.
 */
const ALERTMANAGER_EXPIRY_MS = 24 * 3_600_000

/** The lifetime in Alertmanager of a notice that has no end, such as a test. */
const ONE_OFF_EXPIRY_MS = 5 * 60_000

/** Stands for the names of the webhook, swarm and reporter while the size of a batch is chosen. */
const LONGEST_NAME = 'x'.repeat(64)

export interface Body {
  readonly headers: Readonly<Record<string, string>>
  readonly text: string
}

export interface BodyContext {
  readonly spec: WebhookSpec
  readonly swarmId: string
  /** The receiver's wall time, as far as it is known. */
  readonly nowMs: number
}

const BUILDERS: Readonly<Record<WebhookType, (message: Message, context: BodyContext) => Body>> = {
  json: plainBody,
  slack: (message, context) => jsonBody(slackPayload(chatText(message, context))),
  discord: (message, context) => jsonBody(discordPayload(chatText(message, context))),
  teams: (message, context) => jsonBody(teamsPayload(chatText(message, context))),
  ntfy: ntfyBody,
  alertmanager: alertmanagerBody,
}

export function buildBody(message: Message, context: BodyContext): Body {
  return BUILDERS[context.spec.Type](message, context)
}

/** Returns how many of the first notices fit in one message. */
export function batchSize(type: WebhookType, notices: readonly Notice[]): number {
  let size = Math.min(notices.length, NOTICES_MAX)
  const fits = FITS[type]
  if (fits === undefined) return size
  for (; size > 1; size = Math.floor(size * 0.75)) {
    const message = { notices: notices.slice(0, size), dropped: 1e9, reporter: LONGEST_NAME }
    const title = headline(message, LONGEST_NAME)
    if (textsOf(message, LONGEST_NAME).some((text) => fits({ title, text }))) break
  }
  return size
}

function jsonBody(value: unknown): Body {
  return { headers: { 'Content-Type': 'application/json' }, text: JSON.stringify(value) }
}

function plainBody(message: Message, { spec, swarmId }: BodyContext): Body {
  const { notices, dropped, reporter } = message
  return jsonBody({
    swarmId,
    webhook: spec.Name,
    ...(reporter === '' ? {} : { reporter }),
    summary: titleOf(message),
    dropped,
    alerts: notices.map((notice) => ({ ...notice, severity: severityOf(notice) })),
  })
}

function headline(message: Message, name: string): string {
  return `Skein (${name}): ${titleOf(message)}`
}

/** Returns the most detailed text that fits. If none does, the summary is cut short. */
function chatText(message: Message, { spec, swarmId }: BodyContext): ChatText {
  const title = headline(message, spec.Name)
  const fits = (text: string): boolean => FITS[spec.Type]?.({ title, text }) ?? true
  const texts = textsOf(message, swarmId)
  let text = texts.find(fits) ?? texts.at(-1) ?? ''
  while (text.length > 1 && !fits(text))
    text = `${text.slice(0, Math.floor(text.length * 0.9) - 1).toWellFormed()}…`
  return { title, text }
}

function ntfyBody(message: Message, context: BodyContext): Body {
  const { title, text } = chatText(message, context)
  const firing = message.notices.filter(({ status }) => status === 'firing').map(severityOf)
  const headers = {
    'Content-Type': 'text/plain; charset=utf-8',
    Title: headerText(title),
    Priority: firing.includes('critical') ? 'high' : 'default',
    Tags: firing.some((severity) => severity !== 'info') ? 'warning' : 'white_check_mark',
  }
  return { headers, text }
}

/** Applies RFC 2047 unless the text is printable ASCII and cannot be mistaken for encoded text. */
function headerText(text: string): string {
  if (/^[ -~]*$/.test(text) && !text.includes('=?')) return text
  return `=?UTF-8?B?${Buffer.from(text).toString('base64')}?=`
}

/** Alertmanager identifies an alert by its labels, so the last notice for the same labels wins. */
function alertmanagerBody(message: Message, { swarmId, nowMs }: BodyContext): Body {
  const { notices, dropped, reporter } = message
  const source = { swarm_id: swarmId, ...(reporter === '' ? {} : { reporter }) }
  const period = (startMs: number, lifetimeMs: number) => ({
    startsAt: wallTimeText(Math.min(startMs, nowMs)),
    endsAt: wallTimeText(nowMs + lifetimeMs),
  })
  const alerts = notices.map((notice) => {
    const { id, kind, subject, subjectId, state, reason, advice, startedAt } = notice
    const labels = { kind, severity: severityOf(notice), subject, subject_id: subjectId }
    return {
      labels: { alertname: alertName(kind), ...labels, ...source },
      annotations: { id, summary: `${subject}: ${state}`, description: reason, advice },
      ...period(Date.parse(startedAt), lifetimeOf(notice)),
    }
  })
  const loss = {
    labels: { alertname: alertName('alerts-dropped'), severity: 'warning', ...source },
    annotations: { summary: droppedText(dropped) },
    ...period(nowMs, ONE_OFF_EXPIRY_MS),
  }
  const latest = new Map(alerts.map((alert) => [JSON.stringify(alert.labels), alert]))
  return jsonBody([...latest.values(), ...(dropped === 0 ? [] : [loss])])
}

function lifetimeOf({ kind, status }: Notice): number {
  if (status === 'resolved') return 0
  const isOneOff = kind === TEST_KIND || kind === REJECTED_KIND || isResult({ kind })
  return isOneOff ? ONE_OFF_EXPIRY_MS : ALERTMANAGER_EXPIRY_MS
}

/** Converts `node-down` to `SkeinNodeDown`. */
function alertName(kind: string): string {
  return `Skein-${kind}`.replaceAll(/-(.)/g, (_match, letter: string) => letter.toUpperCase())
}
