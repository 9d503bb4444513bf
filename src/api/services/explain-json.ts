/** The response of `GET /skein/explain`. It reveals nothing that is sealed in a spec. */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Explanation, Placement, Subject } from '../../control/explain/explain.ts'
import type { Verdict } from '../../control/explain/verdicts.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { slotName, taskName } from '../../store/task-names.ts'
import type { AutoscalingJson } from './scaling-json.ts'
import type { StandbyJson } from '../standbys/standby-json.ts'

export interface ExplanationJson {
  readonly Name: string
  readonly ServiceID: string
  /** Present if a task was explained. */
  readonly TaskID?: string
  readonly Summary: string
  readonly Running: readonly TaskReferenceJson[]
  readonly Waits: readonly WaitJson[]
  readonly Placement?: PlacementJson
  /** Present if a service with the label `skein.autoscale` was explained. */
  readonly Autoscaling?: AutoscalingJson
  /** Present if the service has the label `skein.standby`. */
  readonly Standbys?: readonly StandbyJson[]
  readonly Warnings: readonly string[]
}

export interface TaskReferenceJson {
  readonly ID: string
  readonly Name: string
  /** The hostname of the task's node. Empty if it has none. */
  readonly Node: string
}

export interface WaitJson {
  /** Empty if the reason applies to the whole service. */
  readonly Tasks: readonly TaskReferenceJson[]
  readonly Reason: string
  /** The leader's rule that gives the reason, if any does. */
  readonly Rule?: string
  readonly Error?: string
  readonly Advice?: string
}

export interface PlacementJson {
  readonly Kind: Placement['kind']
  /** The name of the task that the nodes are judged for. Empty for a global service. */
  readonly Task: string
  readonly Nodes: readonly NodeVerdictJson[]
  /** The number of tasks that the suggestions try to place. */
  readonly Waiting: number
  readonly Suggestions: readonly SuggestionJson[]
}

export interface NodeVerdictJson {
  readonly ID: string
  readonly Hostname: string
  readonly Rejections: readonly { readonly Filter: string; readonly Reason: string }[]
  readonly Rank?: number
  readonly Score?: {
    readonly HasOldData: boolean
    readonly Spread: readonly {
      readonly Key: string
      readonly Value: string
      readonly Replicas: number
    }[]
    readonly RecentFailures: number
    readonly Replicas: number
    readonly Tasks: number
  }
}

export interface SuggestionJson {
  readonly Text: string
  readonly Places: number
  readonly Commands: readonly string[]
  readonly Notes: readonly string[]
}

export function explanationJson(
  store: StoreView,
  { service, task }: Subject,
  { summary, running, waits, placement }: Explanation,
): Omit<ExplanationJson, 'Warnings'> {
  const reference = (own: Task): TaskReferenceJson => {
    const hostname = store.get('nodes', own.nodeId)?.description.hostname ?? own.nodeId
    const Name = own.slot === 0 ? `${own.serviceName}.${hostname}` : slotName(own)
    return { ID: own.id, Name, Node: hostname }
  }
  return {
    Name: task === undefined ? service.spec.Name : taskName(task),
    ServiceID: service.id,
    ...withoutUndefined({ TaskID: task?.id }),
    Summary: summary,
    Running: running.map(reference),
    Waits: waits.map(({ tasks, reason, rule, error, advice }) => ({
      Tasks: tasks.map(reference),
      Reason: reason,
      ...withoutUndefined({ Rule: rule, Error: error, Advice: advice }),
    })),
    ...withoutUndefined({ Placement: placement && placementJson(placement) }),
  }
}

function placementJson({ kind, task, verdicts, waiting, advice }: Placement): PlacementJson {
  return {
    Kind: kind,
    Task: task.slot === 0 ? '' : slotName(task),
    Nodes: verdicts.map((verdict) => verdictJson(task, verdict)),
    Waiting: waiting,
    Suggestions: advice.map(({ text, places, commands, notes }) => {
      return { Text: text, Places: places, Commands: commands, Notes: notes }
    }),
  }
}

function verdictJson({ spec }: Task, { node, obstacles, ranking }: Verdict): NodeVerdictJson {
  const verdict = {
    ID: node.id,
    Hostname: node.description.hostname,
    Rejections: obstacles.map(({ filter, text }) => ({ Filter: filter, Reason: text })),
  }
  if (ranking === undefined) return verdict
  const { rank, score, branches, hasOldData } = ranking
  const keys = (spec.Placement?.Preferences ?? []).flatMap(
    ({ Spread }) => Spread?.SpreadDescriptor ?? [],
  )
  const Spread = branches.map(({ value, replicas }, level) => {
    return { Key: keys[level] ?? '', Value: value, Replicas: replicas }
  })
  const Score = {
    HasOldData: hasOldData,
    Spread,
    RecentFailures: score.failures,
    Replicas: score.replicas,
    Tasks: score.tasks,
  }
  return { ...verdict, Rank: rank, Score }
}
