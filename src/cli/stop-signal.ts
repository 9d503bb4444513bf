/** Also aborts on SIGTERM and SIGHUP, so that a command which runs until stopped can clean up. */
export function stopSignal(interrupted: AbortSignal): AbortSignal {
  const terminated = new AbortController()
  for (const name of ['SIGTERM', 'SIGHUP']) process.once(name, () => terminated.abort())
  return AbortSignal.any([interrupted, terminated.signal])
}
