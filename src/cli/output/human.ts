/** Formats times, sizes and names as Docker does. The behaviour follows Docker's go-units. */

export { byName, truncate } from '../../base/wording.ts'

const SECOND_MS = 1000

/** Formats a duration: `About a minute`, `3 hours`, `2 weeks`. */
export function durationText(durationMs: number): string {
  const seconds = Math.floor(durationMs / SECOND_MS)
  if (seconds < 1) return 'Less than a second'
  if (seconds === 1) return '1 second'
  if (seconds < 60) return `${seconds} seconds`
  const minutes = Math.floor(seconds / 60)
  if (minutes === 1) return 'About a minute'
  if (minutes < 60) return `${minutes} minutes`
  const hours = Math.round(seconds / 3600)
  if (hours === 1) return 'About an hour'
  if (hours < 48) return `${hours} hours`
  const days = Math.floor(hours / 24)
  if (hours < 24 * 14) return `${days} days`
  if (hours < 24 * 60) return `${Math.floor(days / 7)} weeks`
  if (hours < 24 * 365 * 2) return `${Math.floor(days / 30)} months`
  return `${Math.floor(days / 365)} years`
}

/** Formats an RFC 3339 time, or Unix milliseconds, relative to now: `2 minutes ago`. */
export function agoText(time: string | number, nowMs: number): string {
  const timeMs = typeof time === 'number' ? time : Date.parse(time)
  if (Number.isNaN(timeMs)) return 'N/A'
  return `${durationText(Math.max(0, nowMs - timeMs))} ago`
}

export { memoryText, sizeText } from '../../formats/size-text.ts'

export function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1)
}

/** Returns the 12-character short ID that Docker displays. */
export function shortId(id: string): string {
  return id.replace(/^sha256:/, '').slice(0, 12)
}

/** Strips the digest from an image reference, unless nothing else would be left. */
export function imageText(reference: string): string {
  const [name = '', digest] = reference.split('@', 2)
  return digest === undefined || name === '' ? reference : name
}

/** Formats labels as Docker does: `tier=front,zone=a`. */
export function labelsText(labels: Readonly<Record<string, string>> | null): string {
  return Object.entries(labels ?? {})
    .map(([key, value]) => `${key}=${value}`)
    .join(',')
}
