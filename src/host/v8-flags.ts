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
  // The daemon works in short bursts, for which V8's most expensive compiler costs more CPU time
  // than it saves. It therefore waits until a function has run ten times as often as by default.
  '--invocation-count-for-turbofan=30000',
] as const

/** Call this after the process has loaded its modules. */
export function tuneV8(): void {
  for (const flag of V8_FLAGS) setFlagsFromString(flag)
}
