/** Describes copies and moves of volumes to users. */
import { shellWord } from '../../base/wording.ts'
import { formatGoDuration } from '../../formats/quantity.ts'
import type { SlotData } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import type { SiteView } from '../model/site-slots.ts'
import { formatVolumes } from '../model/task-volumes.ts'
import { completeCopies, locationOn } from './copy-records.ts'
import { UNKNOWN_TIME_MS, awaitedNodeId } from './lagging-reports.ts'
import { releaseForMoves } from './older-formats.ts'

/** Each takeover adds kept volumes, so a notice names only the newest. */
export const KEPT_SHOWN_MAX = 2

/** Continues the list of the newest kept volumes. */
export function olderKeptText({ length }: readonly unknown[]): string {
  return length > KEPT_SHOWN_MAX ? ', and in others that `skein volume ls` lists' : ''
}

export function hostnameOf(view: SiteView, nodeId: string): string {
  return locationOn(view, nodeId, []).hostname
}

/** Replaces the IDs of nodes in a message. The lower layers, such as the mesh, know no names. */
export function withHostnames(
  store: StoreView,
  text: string,
  nameOf = (nodeId: string): string => hostnameOf(store, nodeId),
): string {
  // An ID after a dot is part of the name of a global service's task.
  return text.replaceAll(/(?<![\w./-])[\da-z]{25}(?![\w/-])/g, (id) => nameOf(id))
}

/** Returns what names the node in a command. A node that has joined again has a namesake. */
export function nodeReference(store: StoreView, nodeId: string): string {
  const hostname = hostnameOf(store, nodeId)
  return store.find('nodes', 'name', hostname).length > 1 ? nodeId : shellWord(hostname)
}

/** Formats a wall-clock time as `2026-01-31 14:00:05 UTC`. */
export function timeText(wallMs: number): string {
  return `${new Date(wallMs).toISOString().slice(0, 19).replace('T', ' ')} UTC`
}

/** Formats a duration as `42m10s`. */
export function ageText(ageMs: number): string {
  return formatGoDuration(Math.max(0, Math.round(ageMs / 1000)) * 1e9)
}

/** Names the copy on a node. The text has no age, because it may be stored in a task. */
export function copyText(store: StoreView, data: SlotData, nodeId: string): string {
  const { takenMs = 0 } = completeCopies(data).find((copy) => copy.nodeId === nodeId) ?? {}
  const location = `on node ${hostnameOf(store, nodeId)}`
  const time = takenMs === UNKNOWN_TIME_MS ? '' : ` from ${timeText(takenMs)}`
  return `the copy of ${formatVolumes(data.current.volumes)} ${location}${time}`
}

/** Returns the reason to wait, while a node of a former pair has not said what it has. */
export function awaitedText(store: StoreView, data: SlotData): string | undefined {
  const nodeId = awaitedNodeId(store, data)
  const version = `its version of ${formatVolumes(data.current.volumes)}`
  return nodeId && `waiting for node ${hostnameOf(store, nodeId)} to report ${version}`
}

/** Describes the progress of a move from a node that is up. */
export function moveText(store: StoreView, data: SlotData): string {
  const { current, move } = data
  const subject = `${formatVolumes(current.volumes)} from ${current.hostname}`
  const release = releaseForMoves(store)
  if (release) return `cannot move ${subject} until all nodes have Skein ${release} or later`
  if (move?.phase === 'blocked') return `cannot move ${subject}: ${move.error}`
  if (move?.phase !== 'first-copy' && move?.phase !== 'final-copy')
    return `preparing to move ${subject}`
  const route = `${subject} to ${hostnameOf(store, move.toNodeId)}`
  const step = move.phase === 'first-copy' ? 'first copy' : 'final copy'
  if (move.error === undefined) return `moving ${route} (${awaitedText(store, data) ?? step})`
  if (move.isCheckError === true) return `cannot move ${route}: ${move.error}`
  return `cannot move ${route}: the ${step} failed: ${move.error}`
}
