/** Describes links in words, for the graph and the table. */
import type { MeshLink } from '../../../../../api/nodes/survey-json.ts'
import { printableLine } from '../../../../../base/printable.ts'
import { pluralise } from '../../../../../base/wording.ts'

/** The thresholds at which `skein doctor` warns about a link. */
const LOSSY_PERCENT = 2
const LOSS_PACKETS_MIN = 200

export function linkKey({ Nodes }: MeshLink): string {
  return Nodes.join(' ')
}

export function delayText(delayMs: number): string {
  if (delayMs < 0.1) return '<0.1 ms'
  return `${delayMs < 10 ? delayMs.toFixed(1) : Math.round(delayMs)} ms`
}

/** Returns undefined if the loss is unknown. */
export function lossPercent({ Loss }: MeshLink): number | undefined {
  if (Loss === undefined || Loss.SentPackets === 0) return undefined
  return Math.min(100, (100 * Loss.RepeatedPackets) / Loss.SentPackets)
}

export function percentText(percent: number): string {
  return `${Number(percent.toFixed(1))}%`
}

export function isLossy(link: MeshLink): boolean {
  const { SentPackets: sent = 0 } = link.Loss ?? {}
  return sent >= LOSS_PACKETS_MIN && (lossPercent(link) ?? 0) >= LOSSY_PERCENT
}

/** Ranks a link by how much attention it deserves. An ordinary link has rank 0. */
export function concern(link: MeshLink): number {
  if (link.Way === 'none') return 4
  if (isLossy(link)) return 3
  return link.Way === 'relayed' ? 2 : Number(link.IsMetered)
}

/** Returns the link's label in the graph, such as `via node2 · 12 ms`. */
export function linkLabel(link: MeshLink, nameOf: (id: string) => string): string {
  if (link.Way === 'none') return 'no link'
  const parts = [
    link.Via !== undefined && `via ${nameOf(link.Via)}`,
    link.DelayMs !== undefined && delayText(link.DelayMs),
    isLossy(link) && `${percentText(lossPercent(link) ?? 0)} loss`,
    link.IsMetered && 'metered',
  ]
  return parts.filter(Boolean).join(' · ')
}

/** Returns `3 links: 2 direct, 1 missing; 1 metered`. */
export function linksSummary(links: readonly MeshLink[]): string {
  const counts = (kinds: Readonly<Record<string, (link: MeshLink) => boolean>>): string =>
    Object.entries(kinds)
      .map(([kind, isOfKind]) => `${links.filter(isOfKind).length} ${kind}`)
      .filter((text) => !text.startsWith('0'))
      .join(', ')
  if (links.length === 0) return 'no links'
  const ways = counts({
    direct: ({ Way }) => Way === 'direct',
    relayed: ({ Way }) => Way === 'relayed',
    missing: ({ Way }) => Way === 'none',
  })
  const traits = counts({ metered: ({ IsMetered }) => IsMetered, lossy: isLossy })
  return `${pluralise(links.length, 'link')}: ${ways}${traits && `; ${traits}`}`
}

/** Keeps the end of the name as well, because that is where numbered names differ. */
export function shorten(name: string, length: number): string {
  const characters = Array.from(printableLine(name))
  if (characters.length <= length) return characters.join('')
  return [...characters.slice(0, length - 5), '…', ...characters.slice(-4)].join('')
}
