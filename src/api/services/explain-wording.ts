/** The phrases of an explanation that the CLI and the dashboard share. */
import { pluralise } from '../../base/wording.ts'
import { memoryText } from '../../formats/size-text.ts'
import type { AutoscalingJson, ScalingPolicyJson } from './scaling-json.ts'
import type { NodeVerdictJson, PlacementJson, SuggestionJson } from './explain-json.ts'

const NANO_CPUS = 1_000_000_000

export function nodesHeading({ Kind, Task, Nodes }: PlacementJson): string {
  const accepting = Nodes.filter(({ Rejections }) => Rejections.length === 0).length
  const share = `${accepting} of ${pluralise(Nodes.length, 'node')}`
  if (Task === '') return `${share} can run the service`
  if (Kind === 'pending') return `${share} can take ${Task}`
  return Kind === 'next'
    ? `${share} could take one more task`
    : `${share} could take ${Task} if it were placed again`
}

export function scoreText(score: NonNullable<NodeVerdictJson['Score']>): string {
  const parts = [
    ...(score.HasOldData ? ['has outdated data of this slot'] : []),
    ...score.Spread.map(({ Key, Value, Replicas }) => {
      const where = Value === '' ? `without ${Key}` : `in ${Key}=${Value}`
      return `${pluralise(Replicas, 'replica')} ${where}`
    }),
    ...(score.RecentFailures === 0 ? [] : [pluralise(score.RecentFailures, 'recent failure')]),
    `${pluralise(score.Replicas, 'replica')} here`,
    `${pluralise(score.Tasks, 'task')} in total`,
  ]
  return parts.join(', ')
}

export function suggestionsHeading({ Kind, Task, Suggestions }: PlacementJson): string {
  const choice = Suggestions.length === 1 ? 'This' : 'Any one of these'
  const goal = Kind === 'next' && Task !== '' ? 'make room for one more task' : 'help'
  return `${choice} would ${goal}`
}

export function placesText({ Places }: SuggestionJson, waiting: number): string {
  if (waiting === 1) return ''
  if (Places < waiting) return ` (places ${Places} of ${waiting} tasks)`
  return waiting === 2 ? ' (places both tasks)' : ` (places all ${waiting} tasks)`
}

export function targetText({
  Resource,
  Percent,
  RelativeTo,
  Amount,
}: ScalingPolicyJson['Targets'][number]): string {
  const amount = Resource === 'cpu' ? pluralise(Amount / NANO_CPUS, 'core') : memoryText(Amount)
  const baseline = RelativeTo === 'core' ? 'one core' : `the ${RelativeTo} (${amount})`
  return `${Resource} at ${Percent}% of ${baseline}`
}

export function measurementText(measurement: NonNullable<AutoscalingJson['Measurement']>): string {
  const { Loads, Replicas, AgeSeconds } = measurement
  const loads = Loads.map(({ Resource, Percent }) => `${Resource} at ${Percent}%`).join(', ')
  return `${loads} (average of ${pluralise(Replicas, 'replica')}, ${AgeSeconds}s ago)`
}
