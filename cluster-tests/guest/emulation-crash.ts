/**
 * On an emulated processor Node sometimes crashes at startup, because V8 writes to code that is
 * being executed. In that case the guest is booted again. The same tests also run in User Mode
 * Linux, where a crash counts as a failure.
 */
import { errorText } from '../../src/base/errors.ts'
import type { GuestKind } from './guest-run.ts'

/** Matches a crash as reported by a shell, or by ava for its first test file. */
const CRASH = /guest: status 139\n|^not ok 1 - .* exited due to SIG/m
const CRASHES_MAX = 3

/**
 * Calls `run`, and calls it again if it throws because of an emulation crash. `run` must boot a
 * guest and throw if the guest produced no results.
 */
export async function retryOnCrash<T>(tier: GuestKind, run: () => Promise<T>): Promise<T> {
  for (let crashes = 1; ; crashes += 1) {
    try {
      return await run()
    } catch (error) {
      const isEmulation = tier === 'qemu' && CRASH.test(errorText(error))
      if (!isEmulation || crashes === CRASHES_MAX) throw error
    }
  }
}
