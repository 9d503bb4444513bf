/** Counts process wake-ups. This measures idle cost regardless of how busy the machine is. */
import { readFileSync } from 'node:fs'

/** Returns the number of voluntary context switches of the process's main thread. */
export function countWakeups(pid: number): number {
  const status = readFileSync(`/proc/${pid}/task/${pid}/status`, 'utf8')
  return Number(/^voluntary_ctxt_switches:\s*(\d+)/m.exec(status)?.[1])
}
