/** Reports whether keepalived is installed. The check of programs has the version. */
import { findTool } from '../../host/find-tool.ts'
import { installCommandFor } from '../../host/requirements/installed.ts'
import { PROGRAMS } from '../../host/requirements/programs.ts'
import { pass, type Finding } from '../../setup/doctor/finding.ts'

export function checkKeepalived(check: string): Finding {
  if (findTool('keepalived') !== undefined) return pass(check, 'keepalived is installed')
  const advice = `for floating addresses, run ${installCommandFor(PROGRAMS.keepalived)}`
  return pass(check, `keepalived (optional) is not installed; ${advice}`)
}
