/** Relates the outages of sites to the nodes that are at those sites now. */
import { ALL_SITES, siteSubjectId } from '../../api/problems/site-problems.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { TimelineEntryJson } from './api-types.ts'
import type { MergedEntry } from './merge.ts'

/** Returns the IDs and host names of the nodes, by the subject ID of their site's problem. */
export function nodeNamesBySite(nodes: readonly Node[]): ReadonlyMap<string, readonly string[]> {
  const located = nodes.filter((node) => siteOf(node) !== '')
  const groups = Map.groupBy(located, (node) => siteSubjectId(siteOf(node))).set(ALL_SITES, located)
  return new Map(
    [...groups].map(([subjectId, members]) => [
      subjectId,
      members.flatMap(({ id, description }) => [id, description.hostname]),
    ]),
  )
}

/** The workers of an offline site record that they have no leader, which is the same outage. */
export function withoutOutageEchoes(
  entries: readonly MergedEntry[],
  nodes: readonly Node[],
): MergedEntry[] {
  const workers = nodeNamesBySite(nodes.filter(({ spec }) => spec.Role === 'worker'))
  const outages = entries.filter(({ json }) => json.Problem === 'site-offline')
  return entries.filter(({ json, witnesses }) => {
    if (json.Problem !== 'no-leader' || witnesses.length === 0) return true
    const offline = outages
      .filter((outage) => overlaps(outage.json, json))
      .flatMap((outage) => workers.get(outage.json.SubjectID) ?? [])
    return !new Set(witnesses).isSubsetOf(new Set(offline))
  })
}

function overlaps(a: TimelineEntryJson, b: TimelineEntryJson): boolean {
  return beganMs(a) <= endedMs(b) && beganMs(b) <= endedMs(a)
}

function beganMs({ BeganAt, Time }: TimelineEntryJson): number {
  return Date.parse(BeganAt ?? Time)
}

function endedMs({ Kind, Time, EndedAt }: TimelineEntryJson): number {
  const time = Kind === 'problem-ended' ? Time : EndedAt
  return time === undefined ? Infinity : Date.parse(time)
}
