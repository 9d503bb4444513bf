/**
 * Runs a command in a disposable kernel that can read this machine's files but not change them. The
 * kernels come from Debian packages. If a kernel is unavailable, tests that need it are skipped
 * with the reason that `guestUnavailableReason` returns.
 */
import type { GuestResult, GuestRun, GuestKind } from './guest-run.ts'
import { qemuUnavailableReason, runInQemu } from './qemu.ts'
import { umlUnavailableReason, runInUml } from './uml.ts'

/**
 * Returns the reason why this kind of guest cannot run here, or undefined if it can. May fetch
 * packages.
 */
export function guestUnavailableReason(tier: GuestKind): string | undefined {
  return tier === 'uml' ? umlUnavailableReason() : qemuUnavailableReason()
}

/**
 * Boots a guest, runs the command and powers off. Check `status` to see whether the command failed.
 * @throws GuestError
 */
export function runInGuest(run: GuestRun): Promise<GuestResult> {
  return run.tier === 'uml' ? runInUml(run) : runInQemu(run)
}
