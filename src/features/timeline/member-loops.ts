/** The sources of entries that exist only while the node is in a swarm. */
import type { Agent } from '../../agent/agent.ts'
import type { ApiComponents } from '../../api/components.ts'
import { UNCLEAN_RESTART } from '../../api/problems/problem.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { features } from '../../store/features.ts'
import type { Loop } from '../../store/loops/loop.ts'
import type { StoreView } from '../../store/view.ts'
import type { Journal } from './journal.ts'
import { restartState, type Lifecycle } from './lifecycle.ts'
import type { ProblemWatch } from './problem-watch.ts'
import { recordRemoval } from './removals.ts'
import { RECORDED_TABLES, occurrenceOf } from './swarm-changes.ts'

/** Listing the problems is not free, so changes cause it at most this often. */
const PROBLEM_THROTTLE_MS = 2_000

const CATCH_UP_POLL_MS = 2_000

/** A node's elections share an entry only if each follows the last within this time. */
const ELECTION_BURST_MS = 30_000

export interface MemberSources {
  readonly api: ApiComponents
  readonly member: SwarmMember
  readonly agent: Agent
  readonly journal: Journal
  readonly lifecycle: Lifecycle
  readonly boot: string
}

interface Sources extends MemberSources {
  /** Whether the replica has replayed its own log, and keeps up with a leader. */
  readonly isCurrent: () => boolean
}

export function memberLoops(sources: MemberSources): Loop[] {
  const { raft } = sources.member
  const storedIndex = raft.lastIndex
  // A leader may replace the end of the stored log with fewer entries.
  const isCurrent = (): boolean =>
    raft.appliedIndex >= Math.min(storedIndex, raft.lastIndex) &&
    sources.api.swarm.freshness().isCurrent
  const loops = [changeLoop, electionLoop, takeoverLoop, problemLoop, alertLoop]
  return loops.map((loop) => loop({ ...sources, isCurrent }))
}

/** Whether a restart can cause an alert in this swarm. */
export function sendsRestartAlerts(store: StoreView): boolean {
  return features(store).restartAlerts && store.list('webhooks').length > 0
}

/** Skips the changes that are replayed or caught up with, because they happened at another time. */
function changeLoop({ member: { store, raft }, journal, isCurrent }: Sources): Loop {
  const replayedIndex = raft.lastIndex
  return {
    name: 'timeline of deployments',
    runsOn: 'managers',
    load: () => ({
      onChange(change) {
        if (!RECORDED_TABLES.has(change.table)) return
        if (store.index <= replayedIndex || !isCurrent()) return
        const occurrence = occurrenceOf(store, change)
        if (occurrence !== undefined) journal.record(occurrence)
        recordRemoval(journal, store, change)
      },
    }),
  }
}

function electionLoop({ member: { store, raft }, journal }: MemberSources): Loop {
  return {
    name: 'timeline of elections',
    runsOn: 'leader',
    load() {
      const managers = store.list('nodes').filter(({ spec }) => spec.Role === 'manager')
      const message = `became the leader in term ${raft.term}`
      const election = { kind: 'leader-elected', severity: 'info', message } as const
      if (managers.length > 1) journal.recordRepeatable(election, ELECTION_BURST_MS)
      return {}
    },
  }
}

/** A takeover needs no leader, so the node that takes over records it. */
function takeoverLoop({ member: { store }, agent, journal }: MemberSources): Loop {
  const { controls } = agent
  let standingBy = new Set<string>()
  const pass = (): void => {
    const pairs = controls.pairs()
    for (const { pair, isPrimary, partnerNodeId, isPlanned = false } of pairs) {
      if (!isPrimary || !standingBy.has(pair.id)) continue
      const partner = store.get('nodes', partnerNodeId)?.description.hostname ?? partnerNodeId
      const how = isPlanned ? ', as planned' : ''
      journal.record({
        kind: 'standby-takeover',
        severity: isPlanned ? 'info' : 'warning',
        subjectId: pair.serviceId,
        subject: store.get('services', pair.serviceId)?.spec.Name ?? pair.serviceId,
        message: `the standby of replica ${pair.slot} took over from ${partner}${how}`,
      })
    }
    standingBy = new Set(pairs.filter(({ isPrimary }) => !isPrimary).map(({ pair }) => pair.id))
  }
  return {
    name: 'timeline of takeovers',
    runsOn: 'all',
    subscribe: (wake) => agent.onChange(wake),
    load: () => ({ pass }),
  }
}

/** A worker loads the list of problems only once it has no leader, or a problem has yet to end. */
function problemLoop({ api, member, journal, isCurrent }: Sources): Loop {
  const { raft, mesh, nodeId } = member
  return {
    name: 'timeline of problems',
    runsOn: 'all',
    debounceMs: PROBLEM_THROTTLE_MS,
    wakesOn: ({ id }) => member.role === 'manager' || id === nodeId,
    subscribe(wake) {
      const subscriptions = new DisposableStack()
      subscriptions.defer(raft.onLeadership(wake))
      subscriptions.defer(mesh.onPeer(wake))
      return () => subscriptions.dispose()
    },
    load(context) {
      let watch: ProblemWatch | undefined
      return {
        onChange: () => watch?.markAll(),
        async pass() {
          const isNeeded =
            member.role === 'manager' ||
            api.swarm.leaderId() === undefined ||
            journal.openProblems().length > 0
          if (!isNeeded && watch === undefined) return Infinity
          watch ??= new (await import('./problem-watch.ts')).ProblemWatch({
            ...context,
            api,
            journal,
            isCurrent,
          })
          return await watch.pass()
        },
      }
    },
  }
}

/** An alert from an earlier boot does not count, although it may still fire after an outage. */
export function isRestartQueued(
  store: StoreView,
  { nodeId, boot }: { readonly nodeId: string; readonly boot: string },
): boolean {
  const firing = store
    .list('alerts')
    .filter(({ kind, subjectId }) => kind === UNCLEAN_RESTART && subjectId === nodeId)
    .filter(({ state, ended }) => state === restartState(boot) && !ended)
  return store.list('webhooks').every(({ id }) => firing.some(({ webhookId }) => webhookId === id))
}

/** Withdraws the node's report of a restart once every webhook has an alert about it. */
function alertLoop({ member, lifecycle, boot, isCurrent }: Sources): Loop {
  const { store, nodeId } = member
  const pass = async (): Promise<number> => {
    if (lifecycle.unreported === undefined) return Infinity
    if (!isCurrent()) return CATCH_UP_POLL_MS
    if (isRestartQueued(store, { nodeId, boot }) || !sendsRestartAlerts(store))
      await lifecycle.onReported()
    member.checkReport()
    return Infinity
  }
  return {
    name: 'alerts about restarts',
    runsOn: 'all',
    wakesOn: ['alerts', 'webhooks'],
    isNeeded: () => lifecycle.unreported !== undefined,
    load: () => ({ pass }),
  }
}
