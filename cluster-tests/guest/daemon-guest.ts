/** Runs a program in a QEMU guest, where it can start real daemons with the harness. */
import { mkdtempDisposableSync } from 'node:fs'
import { join } from 'node:path'
import { buildExecutable } from '../../scripts/executable.ts'
import { ROOT } from '../../scripts/daemon-process.ts'
import type { GuestResult } from './guest-run.ts'
import { runInGuest } from './run-in-guest.ts'

/** A run can take half an hour on a slow machine. */
const TIMEOUT_MS = 3_600_000
/** Enough for three daemons, their containers' files and the kernel, which are all in memory. */
const MEMORY_MIB = 3_072
/** Multiplier for all of the harness's timeouts. */
const TIMEOUT_FACTOR = '12'

/** Timeout for a whole run, including building the executable. */
export const DAEMON_GUEST_TIMEOUT_MS = TIMEOUT_MS + 300_000

/**
 * Runs Node with these arguments. The daemons use the single executable, because an emulated
 * machine takes almost a minute to load the sources.
 * @throws GuestError
 */
export async function runWithDaemons(args: readonly string[]): Promise<GuestResult> {
  using folder = mkdtempDisposableSync(join(ROOT, 'build/guest-'))
  const program = await buildExecutable({ processor: 'x64', directory: folder.path })
  return await runInGuest({
    tier: 'qemu',
    command: [process.execPath, ...args],
    timeoutMs: TIMEOUT_MS,
    memoryMib: MEMORY_MIB,
    // Load the module up front, because a guest has no udev to create its device file.
    modules: ['tun'],
    // Put temporary files in /run, which is a tmpfs. The guest's other files are on an overlay file
    // system, which containers cannot use.
    environment: {
      TMPDIR: '/run',
      SKEIN_TEST_PATIENCE: TIMEOUT_FACTOR,
      SKEIN_TEST_PROGRAM: program,
    },
  })
}
