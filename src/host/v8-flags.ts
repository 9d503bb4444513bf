/**
 * Tunes V8 for a process that runs for long or streams a lot of data.
 *
 * These flags are not passed on the command line, because Node discards the code cache of its
 * built-in modules if the flags differ from those that it was built with. Compiling those modules
 * takes longer than starting Node itself. The size of the young generation is the exception: it
 * does not affect the cache and cannot be changed later, so `./skein` sets it.
 */
import { setFlagsFromString } from 'node:v8'

export const V8_FLAGS = [
  // Under load, the old generation at most doubles between collections (V8 would allow up to four
  // times). Buffers count towards it, because otherwise 64 MiB of dead ones could accumulate.
  '--heap-growing-percent=100',
  '--external-memory-accounted-in-global-limit',
  // The young generation is so small that helper threads cost more to wake up than they save.
  '--no-parallel-scavenge',
  // The daemon works in short bursts, for which V8's most expensive compiler costs more CPU time
  // than it saves. It therefore waits until a function has run ten times as often as by default.
  '--invocation-count-for-turbofan=30000',
  // V8 discards a function's bytecode after this many full collections without a call. An idle
  // daemon never reaches the default of six, and would keep the code of its start-up for good.
  '--bytecode-old-age=2',
] as const

/** Call this after the process has loaded its modules. */
export function tuneV8(): void {
  for (const flag of V8_FLAGS) setFlagsFromString(flag)
}

const SHRINK_DELAY_FLAG = '--gc-memory-reducer-start-delay-ms'
const SHRINK_DELAY_MS = 8_000
const V8_SHRINK_DELAY_MS = 30_000
/** V8 starts the timer when the old generation has grown by this much. */
const SHRINK_TRIGGER_BYTES = 1024 ** 2

/**
 * Makes V8 free the garbage of the start-up as soon as it does after other work. Call this before
 * loading any modules. It starts V8's timer, and then restores the flag to keep code caches valid.
 */
export function shrinkHeapSooner(): void {
  setFlagsFromString(`${SHRINK_DELAY_FLAG}=${SHRINK_DELAY_MS}`)
  // Property names are allocated in the old generation.
  Reflect.set({}, ' '.repeat(SHRINK_TRIGGER_BYTES), true)
  setFlagsFromString(`${SHRINK_DELAY_FLAG}=${V8_SHRINK_DELAY_MS}`)
}
