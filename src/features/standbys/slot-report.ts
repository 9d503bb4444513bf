/** Describes one slot's standby and its problems. */
import type { TracedProblem } from '../../api/problems/traced-problems.ts'
import type { StandbyJson } from '../../api/standbys/standby-json.ts'
import { wallTimeText } from '../../base/clock.ts'
import { shellWord } from '../../base/wording.ts'
import { countsAsRunning } from '../../control/commands/commands.ts'
import { standbyProblem } from '../../control/volumes/standby-rules.ts'
import { hostnameOf } from '../../control/volumes/move-text.ts'
import { allowsNode } from '../../control/volumes/partners.ts'
import { SITE_LABEL, siteOf } from '../../store/specs/node-labels.ts'
import { acceptsNewTasks, type Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { dataFindings } from './data-findings.ts'
import type { Finding, SlotContext } from './finding.ts'
import { bestSide, isPrimaryConfirmed, type LivePair } from './live-pair.ts'

const FULL_DISK_ADVICE = 'free some space on that node; the copy is retried within 5 minutes'

/** Nodes of all releases report these only as text. A copy that fails has another message. */
const AWAITED_COPY =
  /the standby(?: has not received a copy of volume \S+ yet|'s data is from before the last \w+)/

/** The obstacles that every standby has after a deployment, a move or a restart. */
const PREPARATION = new RegExp(
  '^(?:its node has (?:not reported on it yet|just started)|its task [a-z ]+ yet|' +
    `(?:it has no copy of the data|its copy is not current)(?: \\(${AWAITED_COPY.source}\\))?)$`,
)

export interface SlotReport {
  readonly standby: StandbyJson
  readonly problems: readonly TracedProblem[]
}

/** @param isKnown whether the stored state of `task` can be trusted */
export function unpairedReport(context: SlotContext, task: Task, isKnown: boolean): SlotReport {
  const { store, service } = context
  const Reason = standbyProblem(store, service.spec) ?? placementObstacle(context, task)
  const stored = countsAsRunning(store, task) ? 'running' : 'stopped'
  const standby = {
    ...namesOf(context, task.nodeId),
    PrimaryState: isKnown ? stored : 'unknown',
    Node: '',
    NodeID: '',
    State: 'missing',
    Reason,
  } as const
  const Advice =
    `make sure that a second node at the site of ${standby.Primary} can run the service; see: ` +
    `skein explain ${shellWord(service.spec.Name)}`
  const finding = {
    Kind: 'standby-missing',
    Reason: `${standby.Name} has no standby: ${Reason}`,
    Advice,
    dependsOn: neighbours(store, task)
      .filter(({ id, spec }) => spec.Availability === 'active' && allowsNode(store, service, id))
      .map(({ id }) => id),
  }
  // A task that is not running has its own problem.
  return { standby, problems: stored === 'running' ? [problemOf(service, finding)] : [] }
}

function neighbours(store: StoreView, { nodeId }: Task): Node[] {
  const site = siteOf(store.get('nodes', nodeId))
  return store.list('nodes').filter((node) => node.id !== nodeId && siteOf(node) === site)
}

function placementObstacle({ store, service }: SlotContext, task: Task): string {
  if (!countsAsRunning(store, task)) return 'the leader places one once the task is running'
  const site = store.get('nodes', task.nodeId)?.spec.Labels?.[SITE_LABEL]
  const others = neighbours(store, task)
  if (others.length === 0) {
    return site === undefined
      ? 'its site has no other node'
      : `no other node has the label ${SITE_LABEL}=${site}`
  }
  const allowed = others.filter(({ id }) => allowsNode(store, service, id))
  if (allowed.length === 0) return 'no other node at its site meets its constraints'
  if (!allowed.some(acceptsNewTasks)) return 'the other suitable nodes are down, drained or paused'
  return 'the leader has not found a node with room for it'
}

export function pairReport(context: SlotContext, live: LivePair): SlotReport {
  const { store, service, nowMs } = context
  const ageMs = dataAgeMs(live)
  const standby = {
    ...namesOf(context, live.primary.nodeId),
    PrimaryState: primaryState(live),
    Node: hostnameOf(store, live.standby.nodeId),
    NodeID: live.standby.nodeId,
    ...standbyState(live),
    ...(ageMs !== undefined && {
      DataTakenAt: wallTimeText(Math.round((nowMs - ageMs) / 1000) * 1000),
      DataAgeSeconds: Math.round(ageMs / 1000),
    }),
    ...paceOf(live),
  }
  const dependsOn = [live.standby.nodeId]
  const findings = [
    ...readinessFindings(standby, live).map((finding) => ({ ...finding, dependsOn })),
    ...dataFindings(context, standby, live),
  ]
  return { standby, problems: findings.map((finding) => problemOf(service, finding)) }
}

function namesOf(
  { store, service, slot }: SlotContext,
  primaryId: string,
): Pick<StandbyJson, 'Name' | 'ServiceID' | 'Primary'> {
  return {
    Name: `${service.spec.Name}.${slot}`,
    ServiceID: service.id,
    Primary: hostnameOf(store, primaryId),
  }
}

function problemOf({ id, spec }: Service, finding: Finding): TracedProblem {
  const State = finding.Starting === true ? 'preparing' : 'at risk'
  return { ...finding, SubjectID: id, Subject: spec.Name, State }
}

function primaryState(live: LivePair): StandbyJson['PrimaryState'] {
  const { side } = live.primary
  if (side?.isCurrent !== true || side.turn < live.turn)
    return isPrimaryConfirmed(live) ? 'running' : 'unknown'
  const { state } = side.task ?? {}
  return state === 'running' || state === 'starting' ? state : 'stopped'
}

function standbyState({
  turn,
  standby: { side, isSilent },
}: LivePair): Pick<StandbyJson, 'State' | 'Reason'> {
  if (isSilent) return { State: 'unknown', Reason: 'its node does not answer' }
  if (side === undefined)
    return { State: 'not ready', Reason: 'its node has not reported on it yet' }
  if (side.turn < turn)
    return {
      State: 'not ready',
      Reason: 'its node has not heard of the last takeover, so both nodes may be running the task',
    }
  if (side.obstacle !== undefined) return { State: 'not ready', Reason: side.obstacle }
  return { State: side.mayRun ? 'taking over' : 'ready', Reason: '' }
}

function paceOf({
  turn,
  primary: { side },
}: LivePair): Pick<StandbyJson, 'CopyIntervalSeconds' | 'CopyIntervalExtended' | 'PausedPercent'> {
  if (side?.pace === undefined || !side.isCurrent || side.turn < turn) return {}
  const { intervalMs, isStretched, pausedShare } = side.pace
  return {
    CopyIntervalSeconds: Math.ceil(intervalMs / 1000),
    ...(isStretched === true && { CopyIntervalExtended: true }),
    ...(pausedShare !== undefined && { PausedPercent: Math.ceil(pausedShare * 100) }),
  }
}

function dataAgeMs(live: LivePair): number | undefined {
  const side = bestSide(live)
  return side?.copyAgeMs === undefined ? undefined : side.copyAgeMs + side.ageMs
}

function readinessFindings(
  { Name, Node, Primary, State, Reason }: StandbyJson,
  live: LivePair,
): Finding[] {
  const subject = `the standby of ${Name} on ${Node}`
  const Advice = `check the network, the disks and the daemon's log on ${Node} and ${Primary}`
  const verb = State === 'unknown' ? 'may be unable to' : 'cannot'
  const unready = {
    Kind: 'standby-unready',
    Reason: `${subject} ${verb} take over: ${Reason}`,
    Advice,
  }
  // Copies to a silent node are bound to fail.
  if (State === 'unknown')
    return [{ ...unready, Advice: `check the power, the cable and the daemon on ${Node}` }]
  const errors = [live.primary, live.standby].flatMap(({ side }) =>
    side?.isCurrent ? (side.copyError ?? []) : [],
  )
  const isRoutine = PREPARATION.test(Reason) && errors.every((error) => AWAITED_COPY.test(error))
  if (isRoutine && !live.primary.isSilent) {
    const text = `${subject} is getting its task and its data, and cannot take over until then`
    const wait = `wait; if this lasts, read the daemon's log on ${Node}`
    return [{ ...unready, Reason: text, Advice: wait, Starting: true }]
  }
  const failing = errors
    .slice(0, 1)
    .filter((error) => !Reason.includes(error))
    .map((error) => {
      return {
        Kind: 'standby-copy-failing',
        Reason: `${subject} is not getting new copies: ${error}`,
        Advice: error.includes('not enough disk space') ? FULL_DISK_ADVICE : Advice,
      }
    })
  return [...(State === 'not ready' ? [unready] : []), ...failing]
}
