/** Reports whether this machine can make scheduled backups. */
import { errorText, isSwarmError } from '../../base/errors.ts'
import { findTool } from '../../host/find-tool.ts'
import { installCommandFor } from '../../host/requirements/installed.ts'
import { PROGRAMS } from '../../host/requirements/programs.ts'
import { pass, warn, type Finding } from '../../setup/doctor/finding.ts'
import { resticVersion } from './restic.ts'

export async function checkBackups(check: string): Promise<Finding> {
  const command = installCommandFor(PROGRAMS.restic)
  if (findTool('restic') === undefined)
    return pass(check, `restic (optional) is not installed; for scheduled backups, run ${command}`)
  try {
    const sftp = findTool('ssh') ? '' : `; for SFTP, run ${installCommandFor(PROGRAMS.ssh)}`
    return pass(check, `restic ${await resticVersion()}${sftp}`)
  } catch (error) {
    if (!isSwarmError(error, 'FAILED_PRECONDITION')) throw error
    const [reason = '', advice = ''] = errorText(error).split('; ')
    return warn(check, reason, advice)
  }
}
