import type { StandbyJson } from '../../api/standbys/standby-json.ts'
import { formatGoDuration } from '../../formats/quantity.ts'

/** Returns, for example, `db.1 is running on n1; standby on n2: ready, data 12s old`. */
export function standbyText(standby: StandbyJson): string {
  const { Name, Primary, PrimaryState, Node, State, DataAgeSeconds: age } = standby
  const verb = PrimaryState === 'unknown' ? 'was last seen' : `is ${PrimaryState}`
  const primary = `${Name} ${verb} on ${Primary}`
  if (State === 'missing') return `${primary}; no standby`
  const noun = State === 'unknown' ? 'last known data' : 'data'
  const data = age === undefined ? '' : `, ${noun} ${formatGoDuration(age * 1e9)} old`
  return `${primary}; standby on ${Node}: ${State}${data}${paceText(standby)}`
}

function paceText(standby: StandbyJson): string {
  const { CopyIntervalSeconds: seconds, PausedPercent: percent } = standby
  if (seconds === undefined) return ''
  const reason = standby.CopyIntervalExtended === true ? ' because its pauses are long' : ''
  const interval = `, copied every ${formatGoDuration(seconds * 1e9)}${reason}`
  if (percent === undefined) return interval
  return `${interval}; warning: copies pause the task for ${percent}% of the time`
}
