/** Formats times, sizes and names as Docker does. The behaviour follows Docker's go-units. */
import { durationText } from '../../formats/quantity.ts'

export { byName, truncate } from '../../base/wording.ts'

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
