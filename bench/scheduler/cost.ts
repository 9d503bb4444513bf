/** Measures what an operation costs this process. */
import { z } from 'zod'
import { LoopMonitor } from '../network/loop-monitor.ts'

export const costSchema = z.object({
  /** User and system time of all threads, including the garbage collector and the compiler. */
  cpuMs: z.number(),
  wallMs: z.number(),
  /** The longest pause of the event loop, in wall time. Other load on the machine inflates it. */
  pauseMs: z.number(),
  /** The longest pause of the event loop, in CPU time of the main thread. */
  pauseCpuMs: z.number(),
})

export type Cost = z.infer<typeof costSchema>

export function processCpuMs(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1_000
}

export async function measure(work: () => Promise<unknown>): Promise<Cost> {
  let cpuMs = 0
  const loop = await LoopMonitor.during(async () => {
    const start = { cpuMs: processCpuMs(), wallMs: performance.now() }
    await work()
    cpuMs = processCpuMs() - start.cpuMs
    return performance.now() - start.wallMs
  })
  return { cpuMs, wallMs: loop.ms, pauseMs: loop.lagMs, pauseCpuMs: loop.cpuMs }
}
