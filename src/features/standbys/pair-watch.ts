/** Shows the swarm's pairs on a manager, and those of its own site on a worker. */
import type { StandbyReport, StandbyView } from '../../api/standbys/standby-view.ts'
import { SwarmError } from '../../base/errors.ts'
import type { EventSink } from '../../base/event-log.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { byName } from '../../base/wording.ts'
import { shouldRun } from '../../control/model/task-state.ts'
import { hostnameOf } from '../../control/volumes/move-text.ts'
import { SITE_LABEL } from '../../store/specs/node-labels.ts'
import {
  findPair,
  pairDefinedBy,
  partnerOf,
  visibleTask,
  wantsStandby,
  type Pair,
} from '../../store/specs/standby.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { Change } from '../../store/view.ts'
import { livePair } from './live-pair.ts'
import type { Side } from './methods.ts'
import { SideSurvey, type SurveyComponents } from './side-survey.ts'
import { pairReport, unpairedReport, type SlotReport } from './slot-report.ts'

/** Without a takeover, an older answer is not preferred to the store. */
const TASK_AGE_MS_MAX = 30_000

export interface WatchComponents extends SurveyComponents {
  readonly events: EventSink
  readonly isReplicaCurrent: () => boolean
}

export class PairWatch implements StandbyView {
  readonly #components: WatchComponents
  readonly #survey: SideSurvey
  /** The last turn that was announced, by pair. */
  #turns = new Map<string, number>()

  constructor(components: WatchComponents) {
    this.#components = components
    this.#survey = new SideSurvey(components)
  }

  /** @throws PERMISSION_DENIED */
  answer(from: string): Side[] {
    if (this.#maySee(from, this.#components.nodeId)) return this.#survey.ownSides()
    throw new SwarmError('PERMISSION_DENIED', `node ${from} is a worker at another site`)
  }

  onChange({ table, after }: Change): void {
    if (table === 'tasks' && (after?.standby ?? after?.status.pair))
      this.#survey.expire(after.nodeId)
  }

  /** Emits an event for each takeover, whether the store or a node is the first to show it. */
  pass(): void {
    const { store, events } = this.#components
    const turns = new Map<string, number>()
    for (const pair of this.#pairs()) {
      const { turn, primary, standby } = livePair(store, this.#survey, pair)
      const known = this.#turns.get(pair.id) ?? turn
      turns.set(pair.id, Math.max(known, turn))
      if (turn <= known) continue
      const attributes = {
        name: store.get('services', pair.serviceId)?.spec.Name ?? '',
        slot: String(pair.slot),
        'primary.old': hostnameOf(store, standby.nodeId),
        'primary.new': hostnameOf(store, primary.nodeId),
      }
      events.emit({
        type: 'service',
        action: 'update',
        id: pair.serviceId,
        attributes,
        scope: 'swarm',
      })
    }
    this.#turns = turns
  }

  async refresh({ isForced = false } = {}): Promise<void> {
    const nodeIds = this.#pairs()
      .flatMap(({ primaryNodeId, standbyNodeId }) => [primaryNodeId, standbyNodeId])
      .filter((id) => this.#maySee(this.#components.nodeId, id))
    await this.#survey.refresh(new Set(nodeIds), isForced)
    this.pass()
  }

  report(): StandbyReport {
    const reports = this.#services()
      .flatMap((service) => this.#slotReports(service))
      .toSorted((a, b) => byName(a.standby.Name, b.standby.Name))
    return {
      standbys: reports.map(({ standby }) => standby),
      // A service shows only the first problem of each kind.
      problems: reports
        .flatMap(({ problems }) => problems)
        .toSorted((a, b) => Number(a.Starting ?? false) - Number(b.Starting ?? false)),
    }
  }

  readonly shown = (task: Task): Task | undefined => {
    const { store, isReplicaCurrent } = this.#components
    const pair = this.#pairOf(task)
    if (pair === undefined) return visibleTask(task)
    const { turn, primary } = livePair(store, this.#survey, pair)
    if (task.nodeId !== primary.nodeId) return undefined
    const { standby: _standby, ...stored } = task
    const { side } = primary
    if (side?.task === undefined || side.turn < turn) return stored
    const isNewer = turn > pair.turn || (!isReplicaCurrent() && side.ageMs < TASK_AGE_MS_MAX)
    const { id, pid, err, ...status } = side.task
    // During an update, the answer may describe another stored task of the slot.
    if (!isNewer || (id !== task.id && store.get('tasks', id) !== undefined)) return stored
    const container = pid === undefined ? undefined : { id, pid }
    return { ...stored, id, status: { ...status, ...withoutUndefined({ err, container }) } }
  }

  /** Returns undefined unless the task is live and obeys a pair's turn. */
  #pairOf(task: Task): Pair | undefined {
    const { store } = this.#components
    if (task.desiredState !== 'running' || isTerminal(task.status.state)) return undefined
    if (!wantsStandby(store.get('services', task.serviceId)?.spec.Labels)) return undefined
    const pair = findPair(store, task)
    return pair && partnerOf(pair, task.nodeId) !== undefined ? pair : undefined
  }

  #slotReports(service: Service): SlotReport[] {
    const { store, clock, nodeId, isReplicaCurrent } = this.#components
    const placed = store.find('tasks', 'serviceId', service.id).filter((task) => {
      return shouldRun(task) && task.nodeId !== '' && this.#maySee(nodeId, task.nodeId)
    })
    return [...new Map(placed.map((task) => [task.slot, task]))].map(([slot, task]) => {
      const context = {
        store,
        service,
        slot,
        nowMs: clock.wallMs(),
        isManager: store.get('nodes', nodeId)?.spec.Role === 'manager',
      }
      const pair = findPair(store, task)
      return pair === undefined
        ? unpairedReport(context, task, isReplicaCurrent())
        : pairReport(context, livePair(store, this.#survey, pair))
    })
  }

  #services(): Service[] {
    return this.#components.store.list('services').filter(({ spec }) => wantsStandby(spec.Labels))
  }

  #pairs(): Pair[] {
    return this.#services()
      .flatMap(({ id }) => this.#components.store.find('tasks', 'serviceId', id))
      .flatMap((task) => pairDefinedBy(task) ?? [])
  }

  #maySee(viewerId: string, nodeId: string): boolean {
    const [viewer, node] = [viewerId, nodeId].map(
      (id) => this.#components.store.get('nodes', id)?.spec,
    )
    return viewer?.Role === 'manager' || viewer?.Labels?.[SITE_LABEL] === node?.Labels?.[SITE_LABEL]
  }
}
