/** Reads the timelines of all nodes. It needs neither a leader nor a quorum. */
import type { ApiComponents } from '../../api/components.ts'
import { isSwarmError } from '../../base/errors.ts'
import { printableLine } from '../../base/printable.ts'
import { Semaphore } from '../../base/semaphore.ts'
import { byName } from '../../base/wording.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { TimelineJson, UnansweredNodeJson } from './api-types.ts'
import type { NodeTimeline } from './entry.ts'
import { mergeEntries, type MergedEntry, type Period } from './merge.ts'
import { READ_METHOD } from './methods.ts'
import type { NodeQuery } from './node-timeline.ts'
import { FAILURES } from './unanswered.ts'

const TIMEOUT_MS = 15_000
const CONCURRENT_REQUESTS = 32

/** The limits on entries protect the memory of the manager that merges them. */
const MANAGER_ENTRIES_MAX = 5_000
const WORKER_ENTRIES_TOTAL = 30_000

export interface TimelineComponents {
  readonly readOwnTimeline: (query: NodeQuery) => Promise<NodeTimeline>
  readonly timelineMember: () => Pick<SwarmMember, 'store' | 'mesh'> | undefined
}

type Components = TimelineComponents & Pick<ApiComponents, 'swarm' | 'clock' | 'describe'>

interface Answer extends NodeTimeline {
  readonly nodeId: string
  readonly hostname: string
  readonly isManager: boolean
}

export interface Collected extends Omit<TimelineJson, 'Entries'> {
  readonly entries: readonly MergedEntry[]
}

export async function collect(
  components: Components,
  period: Period,
  signal: AbortSignal,
): Promise<Collected> {
  const { swarm, clock } = components
  const { nodeId, controlAvailable, state } = swarm.status()
  const results = controlAvailable ? await askOthers(components, period, signal) : []
  const others = results.filter((result) => 'entries' in result)
  const times = [clock.wallMs(), ...others.map(({ nowMs }) => nowMs)].toSorted((a, b) => a - b)
  const nowMs = times[Math.floor(times.length / 2)] ?? 0
  const own = await components.readOwnTimeline({ ...period, nowMs, limit: MANAGER_ENTRIES_MAX })
  const { hostname } = components.describe()
  const answers = [{ ...own, nodeId, hostname, isManager: true }, ...others]
  const warnings = answers.flatMap((each) =>
    each.warnings.map((text) => `${each.hostname}: ${text}`),
  )
  if (!controlAvailable && state !== 'inactive') {
    const role = state === 'active' ? 'is a worker' : 'is not participating in the swarm'
    warnings.push(
      `${hostname} ${role}, so these are only its own entries; for the whole swarm, ask a manager`,
    )
  }
  return {
    entries: mergeEntries(answers, period),
    Unanswered: results.filter((result) => 'Reason' in result),
    Warnings: warnings.map(printableLine),
  }
}

async function askOthers(
  { timelineMember, swarm, clock }: Components,
  period: Period,
  signal: AbortSignal,
): Promise<(Answer | UnansweredNodeJson)[]> {
  const member = timelineMember()
  if (member === undefined) return []
  const { nodeId: ownId } = swarm.status()
  const nodes = member.store.list('nodes').filter(({ id }) => id !== ownId)
  const workerLimit = Math.min(MANAGER_ENTRIES_MAX, Math.ceil(WORKER_ENTRIES_TOTAL / nodes.length))
  const slots = new Semaphore(CONCURRENT_REQUESTS)
  const ask = async ({ id, spec, description }: Node): Promise<Answer | UnansweredNodeJson> => {
    const { hostname } = description
    const isManager = spec.Role === 'manager'
    const failure = (code: string, text = ''): UnansweredNodeJson => {
      const Reason = FAILURES[code]?.one ?? printableLine(text)
      return { NodeID: id, Node: printableLine(hostname), Reason }
    }
    // A manager keeps a link to every node that it can reach.
    if (swarm.reachability(id) === 'unreachable') return failure('UNAVAILABLE')
    const limit = isManager ? MANAGER_ENTRIES_MAX : workerLimit
    try {
      const query = { ...period, nowMs: clock.wallMs(), limit }
      const options = { signal, timeoutMs: TIMEOUT_MS }
      const answer = await member.mesh.request(id, READ_METHOD, query, options)
      return { ...answer, entries: answer.entries.slice(-limit), nodeId: id, hostname, isManager }
    } catch (error) {
      if (!isSwarmError(error)) throw error
      return failure(error.code, error.message)
    }
  }
  const sorted = nodes.toSorted((a, b) => byName(a.description.hostname, b.description.hostname))
  return await Promise.all(sorted.map((node) => slots.run(signal, () => ask(node))))
}
