/** The unmodified docker CLI, where this machine has one. */
import { run } from '../../scripts/daemon-process.ts'
import type { CommandResult, Daemon } from '../../scripts/daemon-process.ts'

/** Runs `docker` against the socket of a daemon. */
export function docker(daemon: Daemon, ...words: readonly string[]): Promise<CommandResult> {
  return run('docker', ['--host', `unix://${daemon.socket}`, ...words])
}
