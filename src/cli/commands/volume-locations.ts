/** Chooses the node for `volume backup`, and says when a command does not use the live volume. */
import type { LocationsJson, VolumeLocationJson } from '../../api/volumes/location-json.ts'
import { shellWord } from '../../base/wording.ts'
import { ApiError, type ApiClient } from '../../client/connection.ts'
import { agoText } from '../output/human.ts'
import { CommandError, type CommandContext } from '../parser/command.ts'
import { volumeRoute } from './volume-nodes.ts'

/** The locations of a volume, as the node that the command addresses sees them. */
export interface Locations extends LocationsJson {
  /** That node's own volume. */
  readonly own: VolumeLocationJson | undefined
  readonly live: readonly VolumeLocationJson[]
}

/** Builds the user's command for another node. */
export type CommandFor = (location: VolumeLocationJson) => string

/** Returns undefined if the daemon is too old to know, or there is no such node. */
export async function fetchLocations(
  client: ApiClient,
  node: string | undefined,
  name: string,
): Promise<Locations | undefined> {
  try {
    const parameters = { node: node ?? '', name }
    const json = await client.request(`GET ${volumeRoute(node)}/locations`, { parameters })
    const own = json.Locations.find(({ NodeID }) => NodeID === json.NodeID)
    return { ...json, own, live: json.Locations.filter(({ Role }) => Role === 'live') }
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return undefined
    throw error
  }
}

/** Returns a function that builds `skein volume VERB --node NODE ARGUMENTS`. */
export function commandBuilder(verb: string, words: readonly string[]): CommandFor {
  return ({ Node }) =>
    ['skein', 'volume', verb, ...['--node', Node, ...words].map(shellWord)].join(' ')
}

/** Describes a volume as a noun phrase, such as `a copy made 2 hours ago`. */
export function describeRole({ Role, TakenAt }: VolumeLocationJson, nowMs: number): string {
  const age = TakenAt === undefined ? 'at an unknown time' : agoText(TakenAt, nowMs).toLowerCase()
  if (Role === 'leftover') return `a copy left behind by a move ${age}`
  if (Role === 'abandoned') return 'abandoned data'
  if (Role === 'copy' || TakenAt !== undefined) return `a copy made ${age}`
  if (Role === 'live') return 'the live volume'
  return Role === 'unused' ? 'a volume that no service uses' : 'a standalone volume'
}

export function nodeNames(locations: readonly VolumeLocationJson[]): string {
  const names = locations.map(({ Node }) => Node).join(', ')
  return `${locations.length === 1 ? 'node' : 'nodes'} ${names}`
}

/**
 * Chooses the volume to back up when the user has named no node. Returns undefined if no node is
 * known to have it.
 * @throws CommandError with the commands from which the user can choose
 */
export function chooseSource(
  locations: Locations,
  commandFor: CommandFor,
  nowMs: number,
): VolumeLocationJson | undefined {
  const { own, live, Locations: all, IsManager } = locations
  const [first] = live
  if (own?.Role === 'live' || own?.Role === 'standalone') return own
  if (first === undefined && (own !== undefined || all.length === 0)) return own
  const rejection = (reason: string, choices = all): CommandError =>
    new CommandError(`volume ${all[0]?.Name}: ${reason}${choicesText(choices, commandFor, nowMs)}`)
  if (first === undefined) throw rejection('this node does not have it, and no service uses it')
  if (!IsManager) {
    const advice = 'run the command there or on a manager'
    const reason = `the live volume is on ${nodeNames(live)}, and this node is a worker; ${advice}`
    throw rejection(reason, own === undefined ? [] : [own])
  }
  if (live.length > 1) throw rejection(`${nodeNames(live)} each have a live volume of this name`)
  if (first.NodeState === 'up') return first
  const state = first.NodeState === 'down' ? 'is down' : 'has left the swarm'
  const absence = all.some(({ NodeState }) => NodeState === 'up') ? '' : '; no copy is available'
  throw rejection(`the live volume is on node ${first.Node}, which ${state}${absence}`)
}

/** Lists the commands that save the volumes on nodes that are up, or returns '' for none. */
export function choicesText(
  choices: readonly VolumeLocationJson[],
  commandFor: CommandFor,
  nowMs: number,
): string {
  const lines = choices
    .filter(({ NodeState }) => NodeState === 'up')
    .map(
      (choice) =>
        `\nTo save ${describeRole(choice, nowMs)} on ${choice.Node}, run: ${commandFor(choice)}`,
    )
  return lines.join('')
}

/** Warns if a restore on `node`, or on the local node, does not reach the live volume. */
export async function warnIfLiveElsewhere(
  { client, console }: CommandContext,
  { node, name }: { readonly node: string | undefined; readonly name: string },
  commandFor: CommandFor,
): Promise<void> {
  const { own, live = [], NodeID = '' } = (await fetchLocations(client, node, name)) ?? {}
  if (live.length === 0 || own?.Role === 'live') return
  const subject = `the live volume ${name} is on ${nodeNames(live)}`
  const accept = `skein service accept-volumes --node ${shellWord(node ?? own?.Node ?? NodeID)}`
  // If a replica's node is lost, the restore is not meant for the volumes of the other replicas.
  const lost = live.filter(({ NodeState }) => NodeState !== 'up')
  const commands = (lost.length > 0 ? lost : live).flatMap((location) => {
    if (location.NodeState === 'up')
      return `To restore it, run on a manager: ${commandFor(location)}\n`
    const state = location.NodeState === 'down' ? 'is down' : 'has left the swarm'
    const advice = `If a task is waiting for it, run on a manager after the restore: ${accept}`
    // The choice applies to every service that shares the volume.
    return location.Services.slice(0, 1).map(
      (service) => `Node ${location.Node} ${state}. ${advice} ${service}\n`,
    )
  })
  console.writeError(`warning: ${subject}; this restore does not change it\n${commands.join('')}`)
}
