/** Merges the nodes' entries into one timeline, in which everything appears once. */
import { isLeaderless } from '../../api/problems/severity.ts'
import { wallTimeText } from '../../base/clock.ts'
import { printableData } from '../../base/printable.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { TimelineEntryJson } from './api-types.ts'
import { problemOf, type SentEntry } from './entry.ts'

/** Nodes that lose their leader for the same reason notice it within this time of each other. */
const SAME_OUTAGE_MS = 15_000

export interface NodeEntries {
  readonly nodeId: string
  readonly hostname: string
  /** Only a manager's entries can speak for the swarm. */
  readonly isManager: boolean
  readonly entries: readonly SentEntry[]
}

export interface Period {
  readonly sinceMs: number
  readonly untilMs?: number | undefined
}

export interface MergedEntry {
  readonly json: TimelineEntryJson
  /** The IDs and names of the nodes that witnessed it, unless it describes the swarm's state. */
  readonly witnesses: readonly string[]
}

interface Item {
  readonly node: NodeEntries
  readonly entry: SentEntry
  readonly witnesses: Set<NodeEntries>
  began?: Item
  ended?: Item
}

/** A problem, and the nodes that have recorded its beginning but not its end. */
interface OpenProblem {
  readonly began: Item
  readonly nodes: Set<NodeEntries>
}

export function mergeEntries(nodes: readonly NodeEntries[], period: Period): MergedEntry[] {
  const managerIds = new Set(
    nodes.flatMap(({ isManager, entries }) => (isManager ? entries.map(({ id }) => id) : [])),
  )
  const items = nodes
    .flatMap((node) => node.entries.map((entry) => ({ node, entry, witnesses: new Set([node]) })))
    .filter(({ node, entry }) => node.isManager || !entry.isShared || !managerIds.has(entry.id))
    .toSorted((a, b) => a.entry.atMs - b.entry.atMs)
  const open = new Map<string, Set<OpenProblem>>()
  const openLike = ({ entry }: Item): Set<OpenProblem> => {
    const problems = open.get(problemOf(entry)) ?? new Set()
    open.set(problemOf(entry), problems)
    return problems
  }
  const seenIds = new Set<string>()
  const isNew = (item: Item): boolean => {
    if (item.entry.kind === 'problem-began') return maybeBegin(openLike(item), item)
    if (item.entry.kind === 'problem-ended') return maybeEnd(openLike(item), item)
    if (seenIds.has(idOf(item))) return false
    seenIds.add(idOf(item))
    return true
  }
  return items
    .filter(isNew)
    .filter((item) => isWithin(item, period))
    .map(toMerged)
}

/**
 * Whether an entry is about an open problem of its kind and subject. A node that is cut off has no
 * leader while the others may have one, so its entry must not hide their loss of the quorum.
 */
function isAbout({ began, nodes }: OpenProblem, { node, entry }: Item): boolean {
  if (nodes.has(node) || !isLeaderless({ kind: entry.problem ?? '' })) return true
  return entry.message === began.entry.message && entry.atMs - began.entry.atMs <= SAME_OUTAGE_MS
}

function maybeBegin(open: Set<OpenProblem>, item: Item): boolean {
  const problem = open.values().find((each) => isAbout(each, item)) ?? {
    began: item,
    nodes: new Set(),
  }
  open.add(problem)
  problem.nodes.add(item.node)
  problem.began.witnesses.add(item.node)
  return problem.began === item
}

/**
 * A shared problem ends when the first manager says so, because one that was off finds out late.
 * Any other is a node's own view, and lasts while any node has it.
 */
function maybeEnd(open: Set<OpenProblem>, item: Item): boolean {
  const problem = open.values().find((each) => isAbout(each, item))
  if (problem === undefined) return false
  problem.nodes.delete(item.node)
  if (problem.nodes.size > 0 && !(item.entry.isShared === true && item.node.isManager)) return false
  open.delete(problem)
  item.began = problem.began
  problem.began.ended = item
  return true
}

/** A problem that lasts for the whole period is shown by its beginning. */
function isWithin({ entry, ended }: Item, { sinceMs, untilMs = Infinity }: Period): boolean {
  const { atMs, spanMs = 0, kind, isUncertain } = entry
  if (atMs > untilMs) return false
  if (kind === 'problem-began' && (ended === undefined || ended.entry.atMs > untilMs)) return true
  return atMs + spanMs >= sinceMs || (isUncertain === true && entry.problem === undefined)
}

function idOf({ node, entry: { id, isShared, problem } }: Item): string {
  return isShared === true && problem === undefined ? id : `${node.nodeId.slice(0, 12)}-${id}`
}

function toMerged(item: Item): MergedEntry {
  const { node, entry, began, ended } = item
  const { atMs, count = 1, spanMs = 0 } = entry
  const json = {
    ID: idOf(item),
    Time: wallTimeText(atMs),
    NodeID: node.nodeId,
    Node: node.hostname,
    Kind: entry.kind,
    Severity: entry.severity,
    SubjectID: entry.subjectId || node.nodeId,
    Subject: entry.subject || node.hostname,
    Message: entry.message,
    ...withoutUndefined({ Problem: entry.problem }),
    ...(entry.isUncertain === true && { TimeUncertain: true as const }),
    ...(began && { BeganID: idOf(began), BeganAt: wallTimeText(began.entry.atMs) }),
    ...(ended && { EndedAt: wallTimeText(ended.entry.atMs) }),
    ...(count > 1 && { Count: count, LastAt: wallTimeText(atMs + spanMs) }),
  }
  const first = began ?? item
  const witnesses = first.entry.isShared === true ? [] : [...first.witnesses]
  return {
    json: printableData(json),
    witnesses: witnesses.flatMap(({ nodeId, hostname }) => [nodeId, hostname]),
  }
}
