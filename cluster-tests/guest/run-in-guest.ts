/**
 * Runs a command in a disposable kernel that can read this machine's files but not change them. The
 * kernels come from Debian packages. If one is unavailable, `guestUnavailableReason` returns the
 * reason and tests are skipped with it.
 */
import type { GuestResult, GuestRun, GuestTier } from './guest-run.ts'
import { missingQemu, runInQemu } from './qemu.ts'
import { missingUml, runInUml } from './uml.ts'

/** Returns the reason why a tier cannot run here, or undefined if it can. May fetch packages. */
export function guestUnavailableReason(tier: GuestTier): string | undefined {
  return tier === 'uml' ? missingUml() : missingQemu()
}

/**
 * Boots a guest, runs the command and powers off. Check `status` to see whether the command failed.
 * @throws GuestError
 */
export function runInGuest(run: GuestRun): Promise<GuestResult> {
  return run.tier === 'uml' ? runInUml(run) : runInQemu(run)
}
