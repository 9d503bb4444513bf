/** The request that each type of webhook expects. docs/reference/alerts.md has examples. */
import { wallTimeText } from '../../base/clock.ts'
import type { WebhookSpec, WebhookType } from '../../store/tables/webhooks.ts'
import { droppedText, fitsInText, textOf, titleOf } from './message-text.ts'
import { TEST_KIND, severityOf, type Message, type Notice } from './message.ts'

/** Recording a delivery may remove one row for each notice, all in one transaction. */
const NOTICES_MAX = 150

/**
 * Alertmanager resolves an alert that is not repeated within this time. Its default of five minutes
 * would resolve every alert whenever the uplink or the quorum is lost.
 */
const ALERTMANAGER_EXPIRY_MS = 24 * 3_600_000

/** The lifetime in Alertmanager of a notice that has no end, such as a test. */
const ONE_OFF_EXPIRY_MS = 5 * 60_000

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
  slack: slackBody,
  ntfy: ntfyBody,
  alertmanager: alertmanagerBody,
}

export function buildBody(message: Message, context: BodyContext): Body {
  return BUILDERS[context.spec.Type](message, context)
}

/** Returns how many of the first notices fit in one message. */
export function batchSize(type: WebhookType, notices: readonly Notice[]): number {
  let size = Math.min(notices.length, NOTICES_MAX)
  if (type !== 'slack' && type !== 'ntfy') return size
  while (size > 1 && !fitsInText(notices.slice(0, size))) size = Math.floor(size * 0.75)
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

function headline(message: Message, { Name: name }: WebhookSpec): string {
  return `Skein (${name}): ${titleOf(message)}`
}

function slackBody(message: Message, { spec, swarmId }: BodyContext): Body {
  const text = `${headline(message, spec)}\n${textOf(message, swarmId)}`
    .replaceAll('&', '&amp;')
    .replaceAll('<', '&lt;')
    .replaceAll('>', '&gt;')
    // Some compatible servers notify everyone on these words. A zero-width space prevents that.
    .replaceAll(/@(?=all|channel|everyone|here)/gi, '@\u200B')
  return jsonBody({ text, mrkdwn: false, unfurl_links: false })
}

function ntfyBody(message: Message, { spec, swarmId }: BodyContext): Body {
  const firing = message.notices.filter(({ status }) => status === 'firing').map(severityOf)
  const headers = {
    'Content-Type': 'text/plain; charset=utf-8',
    Title: headerText(headline(message, spec)),
    Priority: firing.includes('critical') ? 'high' : 'default',
    Tags: firing.some((severity) => severity !== 'info') ? 'warning' : 'white_check_mark',
  }
  return { headers, text: textOf(message, swarmId) }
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
  return kind === TEST_KIND ? ONE_OFF_EXPIRY_MS : ALERTMANAGER_EXPIRY_MS
}

/** Converts `node-down` to `SkeinNodeDown`. */
function alertName(kind: string): string {
  return `Skein-${kind}`.replaceAll(/-(.)/g, (_match, letter: string) => letter.toUpperCase())
}
