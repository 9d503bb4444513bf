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
    /** The names of the fields that changed. */
    readonly Members: readonly string[]
  }[]
  /** The number of further changes that `Changes` leaves out. */
  readonly More: number
  readonly Scaling?: ScalingJson | undefined
  readonly Violation?: ViolationJson | undefined
  /** Marks a gap in a stream: the events after `After`, up to `Index`, are no longer kept. */
  readonly Lost?: { readonly After: number }
}

/** A workload that violated the policy. */
export interface ViolationJson {
  readonly Outcome: 'refused' | 'warned'
  readonly Type: 'service' | 'container' | 'build'
  readonly Name: string
  readonly Rules: readonly {
    readonly Rule: string
    readonly Field: string
    readonly Reason: string
  }[]
  /** The number of occurrences that the event stands for. */
  readonly Count: number
  /** The number of other violations that the node could not record. */
  readonly Dropped: number
}

const PAST_TENSE: Readonly<Record<string, string>> = {
  create: 'created',
  update: 'changed',
  remove: 'removed',
  use: 'used',
  hold: 'held',
  release: 'released',
  'take-over': 'taken over',
  debug: 'debugged',
}

/**
 * Summarises an event's changes: `service web changed (Image, Replicas); 3 more`. `Members` lists
 * the fields that changed, and `More` counts the changes that are not listed.
 */
export function changeText({
  Changes: changes,
  More: more,
  Scaling: scaling,
  Violation: violation,
  Lost: lost,
  Index: index,
}: AuditEventJson): string {
  if (lost !== undefined)
    return `events from index ${lost.After + 1} to ${index} are no longer kept`
  if (violation !== undefined) return violationText(violation)
  if (scaling !== undefined) {
    const { From, To, Reason } = scaling
    return `service ${changes[0]?.Name} scaled from ${From} to ${To}: ${Reason}`
  }
  const summaries = changes.map(({ Type, ID, Name, Action, Members }) => {
    const verb = Type === 'node' && Action === 'create' ? 'joined' : (PAST_TENSE[Action] ?? Action)
    const subject = Type === 'swarm' || Type === 'policy' ? Type : `${Type} ${Name || ID}`
    const summary = `${subject} ${verb}`
    return Members.length === 0 ? summary : `${summary} (${Members.join(', ')})`
  })
  return [...summaries, ...(more === 0 ? [] : [`${more} more`])].join('; ')
}

/** Returns, for example, `container db refused by privileged (HostConfig.Privileged), 3 times`. */
function violationText({ Outcome, Type, Name, Rules, Count, Dropped }: ViolationJson): string {
  const subject = Name === '' ? Type : `${Type} ${Name}`
  const verb = Outcome === 'refused' ? 'refused by' : 'allowed with a warning from'
  const rules = Rules.map(({ Rule, Field }) => `${Rule} (${Field})`).join(', ')
  const repeats = Count > 1 ? `, ${Count} times` : ''
  const dropped = Dropped > 0 ? `; other violations not recorded: ${Dropped}` : ''
  return `${subject} ${verb} ${rules}${repeats}${dropped}`
}
