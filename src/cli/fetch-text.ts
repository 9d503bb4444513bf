/** Describes the images that nodes are fetching for their tasks. */
import { printableLine } from '../base/printable.ts'
import { imageText, sizeText } from './output/human.ts'
import type { NodeJson } from '../api/nodes/node-json.ts'
import type { TaskJson } from '../api/services/task-json.ts'

/** Maximum number of fetches that are listed while a command waits. */
const FETCH_LINES_MAX = 10

/** Returns `fetching image: 12MB of 45MB from n1`, or undefined if the task is not fetching. */
export function fetchText(
  { SkeinImageFetch: fetch }: TaskJson,
  what = 'image',
): string | undefined {
  if (fetch === undefined) return undefined
  const bytes = `${sizeText(fetch.CurrentBytes)} of ${sizeText(fetch.TotalBytes)}`
  const source = fetch.Sources.length === 0 ? '' : ` from ${fetch.Sources.join(', ')}`
  return printableLine(`fetching ${what}: ${bytes}${source}`)
}

/** Returns a line for each node and image. The tasks of one node share a fetch. */
export function fetchLines(tasks: readonly TaskJson[], nodes: readonly NodeJson[]): string[] {
  const hostnames = new Map(nodes.map((node) => [node.ID, node.Description.Hostname]))
  const all = tasks.flatMap((task) => {
    const text = fetchText(task, imageText(task.Spec.ContainerSpec.Image))
    const { NodeID: nodeId = '' } = task
    return text === undefined ? [] : [`${hostnames.get(nodeId) ?? nodeId}: ${text}`]
  })
  const lines = [...new Set(all)].toSorted()
  const hidden = lines.length - FETCH_LINES_MAX
  return hidden > 0 ? [...lines.slice(0, FETCH_LINES_MAX), `and ${hidden} more`] : lines
}
