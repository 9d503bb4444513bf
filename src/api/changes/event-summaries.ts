/** Selects the events that are worth showing to a person, and describes them. */
import { wallTimeText } from '../../base/clock.ts'
import type { EventAttributes, LoggedEvent } from '../../base/event-log.ts'
import type { EventSummary } from './change-json.ts'
import { shortImage } from './summaries.ts'

const NOTABLE_LOCAL_ACTIONS: Readonly<Record<string, readonly string[]>> = {
  container: ['start', 'die', 'oom', 'pause', 'unpause', 'destroy', 'prune'],
  image: ['pull', 'push', 'load', 'import', 'tag', 'delete', 'prune'],
  volume: ['create', 'destroy', 'prune'],
  network: ['create', 'destroy', 'prune'],
}

/** The attributes that `swarm-events.ts` reports as `NAME.old` and `NAME.new`. */
const CHANGING_ATTRIBUTES = ['replicas', 'image', 'state', 'availability', 'role']

const UPDATE_STATES: Readonly<Record<string, string>> = {
  updating: 'update started',
  paused: 'update paused',
  completed: 'update completed',
  rollback_started: 'rollback started',
  rollback_paused: 'rollback paused',
  rollback_completed: 'rollback completed',
}

/** Returns undefined for an event that is not notable. */
export function eventSummary(event: LoggedEvent): EventSummary | undefined {
  const { type, action, id, attributes, timeUs } = event
  const detail = event.scope === 'swarm' ? swarmDetail(event) : localDetail(event)
  if (detail === undefined) return undefined
  return {
    Time: wallTimeText(timeUs / 1000),
    Type: type,
    Action: action,
    ID: id,
    // A volume's name is its ID.
    Name: attributes['name'] ?? id,
    Detail: detail,
  }
}

function swarmDetail({ type, action, attributes }: LoggedEvent): string | undefined {
  if (action !== 'update') return ''
  const { slot, 'primary.old': from, 'primary.new': to } = attributes
  if (to !== undefined) return `the standby on ${to} took over replica ${slot} from ${from}`
  const changes = [
    ...CHANGING_ATTRIBUTES.map((name) => describeChange(attributes, name)),
    UPDATE_STATES[attributes['updatestate.new'] ?? ''],
  ].filter((text) => text !== undefined)
  if (changes.length > 0) return changes.join(', ')
  // The swarm itself updates the other objects, for example to assign addresses or replace keys.
  return type === 'service' ? 'settings changed' : undefined
}

function describeChange(attributes: EventAttributes, name: string): string | undefined {
  const [before, after] = [attributes[`${name}.old`], attributes[`${name}.new`]]
  if (before === undefined || after === undefined) return undefined
  if (name !== 'image') return `${name} ${before} → ${after}`
  const [from, to] = [shortImage(before), shortImage(after)]
  return from === to ? `new version of image ${to}` : `image ${from} → ${to}`
}

function localDetail({ type, action, attributes }: LoggedEvent): string | undefined {
  if (NOTABLE_LOCAL_ACTIONS[type]?.includes(action) !== true) return undefined
  if (type !== 'container') return ''
  if (action === 'oom') return 'out of memory'
  // Task summaries already show the life cycle of a service's containers.
  if ('com.docker.swarm.task.id' in attributes) return undefined
  return action === 'die' ? `exit code ${attributes['exitCode']}` : ''
}
