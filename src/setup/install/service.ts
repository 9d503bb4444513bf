/** Controls the daemon's systemd unit. */
import { SwarmError } from '../../base/errors.ts'
import { runCommand, runTool } from '../../host/run-command.ts'
import { UNIT_NAME } from './unit.ts'

/** Longer than systemd waits for the daemon to stop and then to start. */
const TIMEOUT_MS = 8 * 60_000

const LOG_LINES = 15

/** @throws RUNTIME_FAILED */
export function systemctl(...args: readonly string[]): Promise<string> {
  return runTool(['systemctl', ...args], { timeoutMs: TIMEOUT_MS })
}

export async function unitProperty(name: 'MainPID' | 'LoadState'): Promise<string> {
  return (await systemctl('show', '--value', `--property=${name}`, UNIT_NAME)).trim()
}

/** Resolves once the daemon is ready. @throws RUNTIME_FAILED with the end of its log */
export async function startUnit(verb: 'start' | 'restart'): Promise<void> {
  const { code, stderr } = await runCommand(['systemctl', verb, UNIT_NAME], {
    timeoutMs: TIMEOUT_MS,
  })
  if (code === 0) return
  const journal = ['journalctl', '--quiet', '--output=cat', `--lines=${LOG_LINES}`]
  const { stdout } = await runCommand([...journal, '--unit', UNIT_NAME])
  throw new SwarmError(
    'RUNTIME_FAILED',
    'the daemon did not start, and systemd keeps trying; "journalctl -u skein" ends with:\n' +
      (stdout.trim() || stderr.trim()),
  )
}
