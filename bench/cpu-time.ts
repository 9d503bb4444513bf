/** Reads the machine's CPU time, and waits for background work to finish. */
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { poll } from '../cluster-tests/harness/peers/engine-client.ts'

/** The unit of the times in `/proc/stat` and `/proc/PID/stat`. */
export const TICKS_PER_SECOND = 100
const IDLE_WINDOW_MS = 500
const IDLE_CPU_MS_MAX = 50

/** Returns the total CPU time that the whole machine has used. */
export function machineCpuSeconds(): number {
  const [line = ''] = readFileSync('/proc/stat', 'utf8').split('\n')
  const [user = 0, nice = 0, system = 0, , , irq = 0, softIrq = 0] = line
    .split(/ +/)
    .slice(1)
    .map(Number)
  return (user + nice + system + irq + softIrq) / TICKS_PER_SECOND
}

/** Waits until `cpuMs` has all but stopped growing, so that background work is not measured. */
export async function untilIdle(what: string, cpuMs: () => number): Promise<void> {
  await poll(`${what} to be idle`, { intervalMs: 0, timeoutMs: 120_000 }, async () => {
    const startMs = cpuMs()
    await sleep(IDLE_WINDOW_MS)
    return cpuMs() - startMs <= IDLE_CPU_MS_MAX || undefined
  })
}

/** A daemon keeps cleaning up after its tasks are gone, which would slow down the next peer. */
export function untilMachineIsIdle(): Promise<void> {
  return untilIdle('the machine', () => machineCpuSeconds() * 1_000)
}
