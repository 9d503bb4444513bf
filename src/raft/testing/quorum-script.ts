/**
 * Runs the commands of quorum scripts: `runCommittedCase` and `runVoteCase`. Each result is
 * computed in several ways that must agree. Any disagreement is printed, which fails the script.
 * Reproduces the observable behaviour of etcd-io/raft's `quorum/datadriven_test.go`.
 */
import { assert, at } from '../base/assert.ts'
import type { Index, PeerId } from '../core/log/entry.ts'
import { sortedIds, JointConfig, MajorityConfig } from '../core/membership/quorum.ts'
import { argument, type ScriptCase } from './script.ts'

const RESULT_NAMES = { won: 'VoteWon', lost: 'VoteLost', pending: 'VotePending' } as const

interface QuorumCase {
  readonly incoming: MajorityConfig
  readonly outgoing: MajorityConfig
  readonly joint: boolean
  /** Members in the order in which values are assigned. */
  readonly order: readonly PeerId[]
}

/** Runs one case and returns its output. */
export function runQuorumCase(test: ScriptCase): string {
  const quorum = readQuorum(test)
  switch (test.command) {
    case 'committed':
      return runCommittedCase(quorum, argument(test, 'idx') ?? [])
    case 'vote':
      return runVoteCase(quorum, argument(test, 'votes') ?? [])
    default:
      return `unknown command: ${test.command}\n`
  }
}

function readQuorum(test: ScriptCase): QuorumCase {
  const ids = (argument(test, 'cfg') ?? []).map(Number)
  const jointValues = argument(test, 'cfgj')
  const isOutgoingEmpty = jointValues?.length === 1 && jointValues[0] === 'zero'
  const outgoingIds = isOutgoingEmpty ? [] : (jointValues ?? []).map(Number)
  return {
    incoming: new MajorityConfig(ids),
    outgoing: new MajorityConfig(outgoingIds),
    joint: jointValues !== undefined,
    order: [...new Set([...ids, ...outgoingIds])],
  }
}

/** Assigns the values to members in order. `_` skips a member. */
function assign(order: readonly PeerId[], values: readonly string[]): Map<PeerId, string> {
  assert(values.length === order.length, 'every voter needs one value or _')
  const assigned = new Map<PeerId, string>()
  for (const [position, id] of order.entries()) {
    const value = at(values, position)
    if (value !== '_') assigned.set(id, value)
  }
  return assigned
}

function runCommittedCase(quorum: QuorumCase, values: readonly string[]): string {
  const assigned = assign(quorum.order, values)
  const acked = (id: PeerId): Index | undefined => {
    const value = assigned.get(id)
    return value === undefined || Number(value) === 0 ? undefined : Number(value)
  }
  const { incoming, outgoing, joint } = quorum
  const index = new JointConfig(incoming, outgoing).committedIndex(acked)
  let output = plot(sortedIds(quorum.order), acked)
  const alternatives: Record<string, Index> = {
    symmetric: new JointConfig(outgoing, incoming).committedIndex(acked),
    definition: Math.min(
      bruteForceCommitted(incoming, acked),
      bruteForceCommitted(outgoing, acked),
    ),
  }
  if (!joint) {
    alternatives['plain'] = incoming.committedIndex(acked)
    alternatives['with itself'] = new JointConfig(incoming, incoming).committedIndex(acked)
  }
  for (const [method, other] of Object.entries(alternatives)) {
    if (other !== index) output += `${formatIndex(other)} <-- ${method}\n`
  }
  return `${output}${formatIndex(index)}\n`
}

/** Finds, by brute force, the highest index that a majority of voters has reached. */
function bruteForceCommitted(
  config: MajorityConfig,
  acked: (id: PeerId) => Index | undefined,
): Index {
  if (config.size === 0) return Number.POSITIVE_INFINITY
  const countVotersReaching = (index: Index): number =>
    config.ids.filter((id) => (acked(id) ?? 0) >= index).length
  const candidates = config.ids.map((id) => acked(id) ?? 0)
  return Math.max(0, ...candidates.filter((index) => countVotersReaching(index) * 2 > config.size))
}

function runVoteCase(quorum: QuorumCase, values: readonly string[]): string {
  const votes = new Map(
    [...assign(quorum.order, values)].map(([id, value]) => [id, value === 'y'] as const),
  )
  const { incoming, outgoing, joint } = quorum
  const result = new JointConfig(incoming, outgoing).voteResult(votes)
  const alternatives = {
    symmetric: new JointConfig(outgoing, incoming).voteResult(votes),
    ...(joint ? {} : { plain: incoming.voteResult(votes) }),
  }
  let output = ''
  for (const [method, other] of Object.entries(alternatives)) {
    if (other !== result) output += `${RESULT_NAMES[other]} <-- ${method}\n`
  }
  return `${output}${RESULT_NAMES[result]}\n`
}

function formatIndex(index: Index): string {
  return Number.isFinite(index) ? String(index) : '∞'
}

/** Draws one bar per member. Its length is the number of members with a lower index. */
function plot(ids: readonly PeerId[], acked: (id: PeerId) => Index | undefined): string {
  if (ids.length === 0) return '<empty majority quorum>'
  const width = ids.length
  const indexes = ids.map((id) => acked(id) ?? 0)
  const rows = ids.map((id) => {
    const index = acked(id)
    const bar = indexes.filter((other) => other < (index ?? 0)).length
    const chart =
      index === undefined
        ? `?${' '.repeat(width)}`
        : `${'x'.repeat(bar)}>${' '.repeat(width - bar)}`
    return `${chart} ${String(index ?? 0).padStart(5)}    (id=${id})\n`
  })
  return `${' '.repeat(width)}    idx\n${rows.join('')}`
}
