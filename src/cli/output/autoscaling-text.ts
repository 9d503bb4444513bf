/** Lays out the autoscaling section of `skein explain`. */
import type { AutoscalingJson, PolicyJson } from '../../api/services/explain-autoscaling.ts'
import { pluralise } from '../../base/wording.ts'
import { memoryText } from '../../formats/size-text.ts'
import { agoText } from './human.ts'

const NANO_CPUS = 1_000_000_000

export function autoscalingLines(autoscaling: AutoscalingJson, nowMs: number): string[] {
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

function targetText({ Resource, Percent, RelativeTo, Amount }: PolicyJson['Targets'][number]) {
  const amount = Resource === 'cpu' ? pluralise(Amount / NANO_CPUS, 'core') : memoryText(Amount)
  const baseline = RelativeTo === 'core' ? 'one core' : `the ${RelativeTo} (${amount})`
  return `${Resource} at ${Percent}% of ${baseline}`
}

function measurementText(measurement: NonNullable<AutoscalingJson['Measurement']>): string {
  const { Loads, Replicas, AgeSeconds } = measurement
  const loads = Loads.map(({ Resource, Percent }) => `${Resource} at ${Percent}%`).join(', ')
  return `${loads} (average of ${pluralise(Replicas, 'replica')}, ${AgeSeconds}s ago)`
}

/** Formats a duration as it would be written in the label. */
function secondsText(seconds: number): string {
  return seconds > 0 && seconds % 60 === 0 ? `${seconds / 60}m` : `${seconds}s`
}
