/** The clocks of one simulated machine, as its Skein processes see them through `clock.c`. */
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'

export const HOUR_MS = 3_600_000
export const DAY_MS = 24 * HOUR_MS
export const WEEK_MS = 7 * DAY_MS

const LIBRARY = 'clock.so'

export function buildClockLibrary(directory: string): void {
  const source = join(import.meta.dirname, 'clock.c')
  execFileSync('cc', ['-shared', '-fPIC', '-O2', '-o', join(directory, LIBRARY), source, '-ldl'])
}

export class MachineClock {
  /** The variables that make a process use this clock. */
  readonly env: Readonly<Record<string, string>>
  readonly #path: string
  #wallOffsetMs = 0
  #monotonicOffsetMs = 0
  #isSynchronised = false

  constructor(directory: string, name: string) {
    this.#path = join(directory, `${name}.clock`)
    this.env = { LD_PRELOAD: join(directory, LIBRARY), SKEIN_TEST_CLOCK: this.#path }
    writeFileSync(this.#path, '')
    this.#write()
  }

  get wallMs(): number {
    return Date.now() + this.#wallOffsetMs
  }

  /** Sets the clocks for a boot. */
  reset(wallMs: number, { isSynchronised }: { readonly isSynchronised: boolean }): void {
    this.#wallOffsetMs = wallMs - Date.now()
    this.#monotonicOffsetMs = 0
    this.#isSynchronised = isSynchronised
    this.#write()
  }

  /** Lets time pass on both clocks. A wrong clock stays wrong by the same amount. */
  advance(ms: number): void {
    this.#wallOffsetMs += ms
    this.#monotonicOffsetMs += ms
    this.#write()
  }

  #write(): void {
    const seconds = [this.#wallOffsetMs, this.#monotonicOffsetMs].map((ms) => Math.ceil(ms / 1000))
    const fields = BigInt64Array.from([...seconds, Number(this.#isSynchronised)], BigInt)
    // The processes have mapped the file, so it must not be truncated.
    writeFileSync(this.#path, fields, { flag: 'r+' })
  }
}
