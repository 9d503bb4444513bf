/** Measures how long an operation blocks the event loop. */

/** The duration of an operation and its effect on the event loop. */
export interface LoopStats {
  readonly ms: number
  /** The longest delay of a timer past its due time. */
  readonly lagMs: number
  /** The most CPU time that this thread used between two ticks of a 2 ms timer. */
  readonly cpuMs: number
}

const TICK_MS = 2

export class LoopMonitor {
  #lagMs = 0
  #cpuMs = 0
  #lastMs = performance.now()
  #lastCpuMs = threadCpuMs()

  /** Monitors the event loop during `work`, which returns its own duration in milliseconds. */
  static async during(work: () => Promise<number>): Promise<LoopStats> {
    const loop = new LoopMonitor()
    const timer = setInterval(() => loop.#sample(TICK_MS), TICK_MS)
    const ms = await work()
    // Include the interval since the last tick.
    await new Promise((resolve) => {
      setImmediate(resolve)
    })
    loop.#sample(0)
    clearInterval(timer)
    return { ms, lagMs: loop.#lagMs, cpuMs: loop.#cpuMs }
  }

  #sample(dueMs: number): void {
    const nowMs = performance.now()
    this.#lagMs = Math.max(this.#lagMs, nowMs - this.#lastMs - dueMs)
    this.#lastMs = nowMs
    const cpuMs = threadCpuMs()
    this.#cpuMs = Math.max(this.#cpuMs, cpuMs - this.#lastCpuMs)
    this.#lastCpuMs = cpuMs
  }
}

function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1_000
}
