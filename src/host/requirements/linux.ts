/** Refuses the commands that run or check a node where only the client works. */
import { preconditionError } from '../../base/errors.ts'
import { isClientPackage } from '../program-files.ts'

/** @throws FAILED_PRECONDITION on any system but Linux */
export function requireLinux(command: string, advice: string): void {
  if (process.platform === 'linux') return
  const system = process.platform === 'darwin' ? 'macOS' : process.platform
  throw preconditionError(`"${command}" requires Linux, and this is ${system}. ${advice}`)
}

/** @throws FAILED_PRECONDITION on any system but Linux */
export function requireDaemonPlatform(): void {
  requireLinux('skein daemon', 'To set up a Linux machine, run: skein machine init USER@HOST')
}

/**
 * Without the native parts, a node could not identify its clients, balance in the kernel or answer
 * DNS queries while its daemon is down.
 * @throws FAILED_PRECONDITION if this package was built for the client alone
 */
export function requireDaemonBuild(): void {
  if (!isClientPackage()) return
  throw preconditionError(
    'this package was not built on Linux, so it lacks the native addon and is only a client. To run ' +
      'a node, install the single executable ("npm run executable") or a package built on Linux',
  )
}
