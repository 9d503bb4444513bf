/** Formats messages as human-readable text for chat services and ntfy. */
import { printableLine } from '../../base/printable.ts'
import { pluralise } from '../../base/wording.ts'
import { TEST_KIND, isResult, type Message, type Notice } from './message.ts'

/** A message with more notices lists only their subjects. */
const DETAILED_MAX = 8

const SHORT_ID_LENGTH = 8

/** Returns a one-line summary, such as `node-down: pump-3` or `2 alerts firing, 1 resolved`. */
export function titleOf({ notices }: Message): string {
  const [first] = notices
  if (first?.kind === TEST_KIND) return 'test message'
  if (first !== undefined && notices.length === 1) {
    return `${first.status === 'resolved' ? 'resolved ' : ''}${first.kind}: ${first.subject}`
  }
  const alerts = notices.filter((notice) => !isResult(notice))
  const results = pluralise(notices.length - alerts.length, 'bundle result')
  if (alerts.length === notices.length) return countsText(alerts)
  return alerts.length === 0 ? results : `${countsText(alerts)}, ${results}`
}

function countsText(alerts: readonly Notice[]): string {
  const firing = alerts.filter(({ status }) => status === 'firing').length
  const resolved = alerts.length - firing
  if (firing === 0) return `${pluralise(resolved, 'alert')} resolved`
  return `${pluralise(firing, 'alert')} firing${resolved === 0 ? '' : `, ${resolved} resolved`}`
}

/** Returns the possible renderings of the message, with the most detailed one first. */
export function textsOf({ notices, dropped, reporter }: Message, swarmId: string): string[] {
  const source = reporter === '' ? '' : `, reported by manager ${printableLine(reporter)}`
  const footer = [...(dropped === 0 ? [] : [droppedText(dropped)]), `Swarm ${swarmId}${source}`]
  const detailed = notices.length > DETAILED_MAX ? [] : [notices.map(detailedText).join('\n')]
  return [...detailed, summaryText(notices)].map((text) => [text, ...footer].join('\n'))
}

export function droppedText(count: number): string {
  return `The queue was full and discarded ${pluralise(count, 'alert')} that had already ended.`
}

function detailedText(notice: Notice): string {
  const { kind, reason, advice, startedAt, endedAt } = notice
  if (kind === TEST_KIND) return reason
  const heading = `${headingOf(notice)}: ${subjectText(notice)}`
  if (endedAt !== undefined) return `${heading}, ${timeText(startedAt)} to ${timeText(endedAt)}`
  const lines = [
    `${heading}, ${isResult(notice) ? 'at' : 'since'} ${timeText(startedAt)}`,
    reason,
    advice,
  ]
  return lines.filter((line) => line !== '').join('\n  ')
}

/** Puts consecutive notices of the same status and kind on one line, which keeps their order. */
function summaryText(notices: readonly Notice[]): string {
  const lines: { readonly heading: string; readonly subjects: string[] }[] = []
  for (const notice of notices) {
    const heading = headingOf(notice)
    if (lines.at(-1)?.heading !== heading) lines.push({ heading, subjects: [] })
    lines.at(-1)?.subjects.push(subjectText(notice))
  }
  const summaries = lines.map(({ heading, subjects }) => `${heading}: ${subjects.join(', ')}`)
  return [...summaries, 'For details: skein status'].join('\n')
}

function headingOf({ status, kind }: Notice): string {
  return `${isResult({ kind }) ? 'RESULT' : status.toUpperCase()} ${kind}`
}

/** The state is from the beginning of the alert, so it would be misleading at the end. */
function subjectText({ subject, status, state, id }: Notice): string {
  const current = status === 'firing' ? ` (${state})` : ''
  return `${subject}${current} [${id.slice(-SHORT_ID_LENGTH)}]`
}

function timeText(time: string): string {
  return `${time.slice(0, 19).replace('T', ' ')} UTC`
}
