/** Formats durations for tight spaces. */

const UNITS = [
  [86_400_000, 'd'],
  [3_600_000, 'h'],
  [60_000, 'min'],
] as const

/** Returns `40 s`, `3 min`, `5 h` or `2 d`, rounded down. */
export function durationText(durationMs: number): string {
  const [unitMs, unit] = UNITS.find(([ms]) => durationMs >= ms) ?? [1_000, 's']
  return `${Math.floor(Math.max(0, durationMs) / unitMs)} ${unit}`
}

/** Returns `3 min ago`. A time in the future comes from a wrong clock, and counts as now. */
export function agoText(timeMs: number, nowMs: number): string {
  if (Number.isNaN(timeMs)) return 'at an unknown time'
  return nowMs - timeMs < 2_000 ? 'just now' : `${durationText(nowMs - timeMs)} ago`
}
