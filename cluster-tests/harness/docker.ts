/** Runs the unmodified docker CLI, if it is installed. */
import { run, type CommandResult, type Daemon } from '../../scripts/daemon-process.ts'

/** Runs `docker` against a daemon's socket. */
export function docker(daemon: Daemon, ...args: readonly string[]): Promise<CommandResult> {
  return run('docker', ['--host', `unix://${daemon.socket}`, ...args])
}
