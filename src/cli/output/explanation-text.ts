/** Lays out the result of `skein explain`. Long lists are shortened unless `showsAll` is set. */
import type {
  ExplanationJson,
  NodeVerdictJson,
  PlacementJson,
  WaitJson,
} from '../../api/services/explain-json.ts'
import {
  measurementText,
  nodesHeading,
  placesText,
  scoreText,
  suggestionsHeading,
  targetText,
} from '../../api/services/explain-wording.ts'
import type { AutoscalingJson } from '../../api/services/scaling-json.ts'
import { nameList, pluralise } from '../../base/wording.ts'
import { agoText, byName, capitalize } from './human.ts'
import { tableText, type Row } from './table.ts'
import { standbyText } from './standby-text.ts'

/** Lists of nodes or reasons are complete up to this length. */
const COMPLETE_LIST_MAX = 10
/** In a longer list of nodes, this many are shown for each combination of filters. */
const NODES_PER_GROUP = 3
const NAMES_MAX = 5

interface Layout {
  readonly showsAll: boolean
  readonly nowMs: number
}

export function explanationText(explanation: ExplanationJson, layout: Layout): string {
  const { Name, Summary, Waits, Autoscaling: autoscaling, Placement: placement } = explanation
  const sections = [
    [`${Name}: ${Summary}`, ...runningLines(explanation, layout)],
    waitLines(Waits, layout),
    (explanation.Standbys ?? []).map(
      (each) => standbyText(each) + (each.Reason && ` (${each.Reason})`),
    ),
    autoscaling ? autoscalingLines(autoscaling, layout.nowMs) : [],
    ...(placement ? [nodeLines(placement, layout), suggestionLines(placement)] : []),
  ]
  const paragraphs = sections.filter((lines) => lines.length > 0).map((lines) => lines.join('\n'))
  return `${paragraphs.join('\n\n')}\n`
}

function names(all: readonly string[], { showsAll }: Layout): string {
  return nameList(all, showsAll ? all.length : NAMES_MAX)
}

function runningLines({ TaskID, Running }: ExplanationJson, layout: Layout): string[] {
  if (TaskID !== undefined || Running.length === 0) return []
  const nodes = [...Map.groupBy(Running, ({ Node }) => Node)]
    .toSorted(([a], [b]) => byName(a, b))
    .map(([node, { length }]) => (length === 1 ? node : `${node} (${length})`))
  return [`Running on ${names(nodes, layout)}`]
}

function waitLines(waits: readonly WaitJson[], layout: Layout): string[] {
  const shown = layout.showsAll ? waits : waits.slice(0, COMPLETE_LIST_MAX)
  const lines = shown.flatMap(({ Tasks, Reason, Error: error, Advice }) => {
    const tasks = Tasks.map(({ Name, Node }) =>
      Node === '' || Name.endsWith(`.${Node}`) ? Name : `${Name} on ${Node}`,
    )
    return [
      tasks.length === 0 ? capitalize(Reason) : `${names(tasks, layout)}: ${Reason}`,
      ...(error === undefined ? [] : [`  Error: ${error}`]),
      ...(Advice === undefined ? [] : [`  → ${Advice}`]),
    ]
  })
  const hidden = waits.length - shown.length
  return hidden === 0
    ? lines
    : [...lines, `… and ${pluralise(hidden, 'more reason')} (--all shows them)`]
}

function nodeLines(placement: PlacementJson, { showsAll }: Layout): string[] {
  const { Nodes: nodes } = placement
  const isComplete = showsAll || nodes.length <= COMPLETE_LIST_MAX
  const rows = isComplete ? nodes.flatMap(nodeRows) : shortenedRows(nodes)
  const table = tableText(rows, [
    ['NODE', 'Node'],
    ['RESULT', 'Result'],
    ['DETAILS', 'Details'],
  ])
  return [
    `${nodesHeading(placement)}:`,
    ...table
      .trimEnd()
      .split('\n')
      .map((line) => line.trimEnd()),
  ]
}

/** Shows the first few nodes that the same filters rejected, and counts the rest. */
function shortenedRows(nodes: readonly NodeVerdictJson[]): Row[] {
  const groups = Map.groupBy(nodes, ({ Rejections }) => {
    return [...new Set(Rejections.map(({ Filter }) => Filter))].join(', ')
  })
  return [...groups].flatMap(([filters, group]) => {
    if (group.length <= NODES_PER_GROUP + 1) return group.flatMap(nodeRows)
    const rest = {
      Node: `… ${group.length - NODES_PER_GROUP} more`,
      Result: filters === '' ? 'accepted' : filters,
      Details: '(--all shows them)',
    }
    return [...group.slice(0, NODES_PER_GROUP).flatMap(nodeRows), rest]
  })
}

function nodeRows({ Hostname, Rejections, Rank, Score }: NodeVerdictJson): Row[] {
  if (Rejections.length > 0) {
    return Rejections.map(({ Filter, Reason }, index) => {
      return { Node: index === 0 ? Hostname : '', Result: Filter, Details: Reason }
    })
  }
  if (Score === undefined) return [{ Node: Hostname, Result: 'accepted', Details: '' }]
  return [{ Node: Hostname, Result: `rank ${Rank}`, Details: scoreText(Score) }]
}

function suggestionLines(placement: PlacementJson): string[] {
  const { Waiting, Suggestions } = placement
  if (Suggestions.length === 0) return []
  const items = Suggestions.flatMap((suggestion, index) => [
    `${index + 1}. ${capitalize(suggestion.Text)}${placesText(suggestion, Waiting)}`,
    ...suggestion.Notes.map((note) => `   Note: ${note}`),
    ...suggestion.Commands.map((command) => `   $ ${command}`),
  ])
  return [`${suggestionsHeading(placement)}:`, ...items]
}

function autoscalingLines(autoscaling: AutoscalingJson, nowMs: number): string[] {
  const { Policy: policy, Measurement: measurement, Reason, Decisions } = autoscaling
  if (policy === undefined) return [`Not autoscaled: ${Reason}`]
  const timing =
    `interval ${secondsText(policy.IntervalSeconds)}, warmup ${secondsText(policy.WarmupSeconds)}, ` +
    `down-delay ${secondsText(policy.DownDelaySeconds)}`
  const decisions = Decisions.map(({ Time, From, To, Reason: reason }) => {
    return `  ${agoText(Time, nowMs)}: from ${From} to ${To}, because ${reason}`
  })
  return [
    policy.Min === policy.Max
      ? `Autoscaled, but held at ${pluralise(policy.Max, 'replica')}:`
      : `Autoscaled between ${policy.Min} and ${policy.Max} replicas:`,
    `  Target:    ${policy.Targets.map(targetText).join(', ')}`,
    `  Timing:    ${timing}`,
    ...(measurement === undefined ? [] : [`  Measured:  ${measurementText(measurement)}`]),
    `  Status:    ${Reason}`,
    ...(decisions.length === 0 ? [] : ['', 'Recent scaling decisions:', ...decisions]),
  ]
}

/** Formats a duration as it would be written in the label. */
function secondsText(seconds: number): string {
  return seconds > 0 && seconds % 60 === 0 ? `${seconds / 60}m` : `${seconds}s`
}
