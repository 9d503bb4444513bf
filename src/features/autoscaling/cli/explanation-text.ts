/** Lays out the autoscaling section of `skein explain`. */
import type { AutoscalingJson } from '../explanation.ts'
import { measurementText, targetText } from '../../../api/services/explain-wording.ts'
import { pluralise } from '../../../base/wording.ts'
import { agoText } from '../../../cli/output/human.ts'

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

/** Formats a duration as it would be written in the label. */
function secondsText(seconds: number): string {
  return seconds > 0 && seconds % 60 === 0 ? `${seconds / 60}m` : `${seconds}s`
}
