/** A QEMU guest in which a program runs real daemons by the harness. */
import { mkdtempDisposableSync } from 'node:fs'
import { join } from 'node:path'
import { makeExecutable } from '../../scripts/executable.ts'
import { ROOT } from '../../scripts/daemon-process.ts'
import type { GuestResult } from './guest-run.ts'
import { runInGuest } from './run-in-guest.ts'

/** The IPVS cases can take half an hour on a slow machine. */
const TIMEOUT_MS = 3_600_000
/** Three daemons, their containers' files and a kernel, all in memory. */
const MEMORY_MIB = 3_072
/** How much longer than elsewhere all limits of the harness are. */
const PATIENCE = '12'

/** Longest run, with the making of the executable. */
export const DAEMON_GUEST_MS = TIMEOUT_MS + 300_000

/**
 * Runs Node with these arguments. Daemons are the single executable: an emulated machine needs most
 * of a minute to load the sources. @throws GuestError
 */
export async function runWithDaemons(words: readonly string[]): Promise<GuestResult> {
  using folder = mkdtempDisposableSync(join(ROOT, 'build/guest-'))
  const program = await makeExecutable({ processor: 'x64', directory: folder.path })
  return await runInGuest({
    tier: 'qemu',
    command: [process.execPath, ...words],
    timeoutMs: TIMEOUT_MS,
    memoryMib: MEMORY_MIB,
    // A guest has no udev, which would make the device file.
    modules: ['tun'],
    // Memory there: the rest of the guest's files lie on an overlay, which containers cannot.
    environment: { TMPDIR: '/run', SKEIN_TEST_PATIENCE: PATIENCE, SKEIN_TEST_PROGRAM: program },
  })
}
