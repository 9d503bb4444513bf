/** Reports whether keepalived is available. The check of programs has the version. */
import { carriedVersionFor } from '../../host/carried/provide.ts'
import { findTool } from '../../host/find-tool.ts'
import { installAdviceFor } from '../../host/requirements/installed.ts'
import { PROGRAMS } from '../../host/requirements/programs.ts'
import { pass, type Finding } from '../../setup/doctor/finding.ts'

export async function checkKeepalived(check: string, dataDirectory: string): Promise<Finding> {
  const isCarried = (await carriedVersionFor(PROGRAMS.keepalived, dataDirectory)) !== undefined
  if (isCarried) return pass(check, 'keepalived is carried by Skein')
  if (findTool('keepalived') !== undefined) return pass(check, 'keepalived is installed')
  const advice = `for floating addresses, ${installAdviceFor(PROGRAMS.keepalived)}`
  return pass(check, `keepalived (optional) is not installed; ${advice}`)
}
