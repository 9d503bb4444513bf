/** Runs test daemons as the systemd unit does: through the launcher, and restarted when they exit. */
import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Program } from '../../scripts/daemon-process.ts'
import { LAUNCHER } from '../../src/setup/trials/launcher.ts'

export interface LaunchedProgram extends Program {
  /** The daemon's own copy of the executable, which an upgrade replaces. */
  readonly executable: string
}

/** Installs a copy of `source` for one daemon. It is deleted when this process exits. */
export function launchedProgram(
  source: string,
  flags: readonly string[] = ['--isolation', 'copy'],
): LaunchedProgram {
  const directory = mkdtempSync(join(tmpdir(), 'skein-installed-'))
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }))
  const [launcher, executable] = [join(directory, 'skein-launcher'), join(directory, 'skein')]
  writeFileSync(launcher, LAUNCHER, { mode: 0o755 })
  copyFileSync(source, executable)
  return {
    executable,
    command: [launcher, executable],
    flags,
    beforeRestart(status) {
      const exit =
        typeof status === 'number'
          ? { EXIT_CODE: 'exited', EXIT_STATUS: String(status) }
          : { EXIT_CODE: 'killed', EXIT_STATUS: status.replace('SIG', '') }
      execFileSync(launcher, ['--exited', executable], { env: { ...process.env, ...exit } })
    },
  }
}
