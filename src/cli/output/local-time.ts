/** Formats a time as `2026-01-31 13:05:09` in the local time zone. */
export function localDateTime(time: string): string {
  const date = new Date(time)
  if (Number.isNaN(date.getTime())) return time
  const local = new Date(date.getTime() - date.getTimezoneOffset() * 60_000)
  return local.toISOString().slice(0, 19).replace('T', ' ')
}
