/** Describes the events of `GET /skein/audit`, for the CLI and the dashboard. */
import type { ScalingJson } from '../services/scaling-json.ts'

export interface AuditEventJson {
  readonly Index: number
  readonly Time: string
  readonly User: string
  readonly NodeID: string
  readonly Node: string
  readonly Command: string
  readonly Changes: readonly {
    readonly Type: string
    readonly ID: string
    readonly Name: string
    readonly Action: string
    readonly Members: readonly string[]
  }[]
  readonly More: number
  readonly Scaling?: ScalingJson
}

const PAST_TENSE: Readonly<Record<string, string>> = {
  create: 'created',
  update: 'changed',
  remove: 'removed',
  use: 'used',
}

/**
 * Summarises an event's changes: `service web changed (Image, Replicas); 3 more`. `Members` lists
 * the fields that changed, and `More` counts the changes that are not listed.
 */
export function changeText({
  Changes: changes,
  More: more,
  Scaling: scaling,
}: AuditEventJson): string {
  if (scaling !== undefined) {
    const { From, To, Reason } = scaling
    return `service ${changes[0]?.Name} scaled from ${From} to ${To}: ${Reason}`
  }
  const summaries = changes.map(({ Type, ID, Name, Action, Members }) => {
    const verb = Type === 'node' && Action === 'create' ? 'joined' : (PAST_TENSE[Action] ?? Action)
    const summary = `${Type === 'swarm' ? Type : `${Type} ${Name || ID}`} ${verb}`
    return Members.length === 0 ? summary : `${summary} (${Members.join(', ')})`
  })
  return [...summaries, ...(more === 0 ? [] : [`${more} more`])].join('; ')
}
