/** Reports whether this machine can make scheduled backups. */
import { errorText, isSwarmError } from '../../base/errors.ts'
import { carriedVersionFor } from '../../host/carried/provide.ts'
import { findTool } from '../../host/find-tool.ts'
import { installAdviceFor, installCommandFor } from '../../host/requirements/installed.ts'
import { PROGRAMS } from '../../host/requirements/programs.ts'
import { pass, warn, type Finding } from '../../setup/doctor/finding.ts'
import { resticVersion } from './restic.ts'

export async function checkBackups(check: string, dataDirectory: string): Promise<Finding> {
  const carried = await carriedVersionFor(PROGRAMS.restic, dataDirectory)
  if (carried === undefined && findTool('restic') === undefined) {
    const advice = `for scheduled backups, ${installAdviceFor(PROGRAMS.restic)}`
    return pass(check, `restic (optional) is not installed; ${advice}`)
  }
  try {
    const sftp = findTool('ssh') ? '' : `; for SFTP, run ${installCommandFor(PROGRAMS.ssh)}`
    return pass(check, `restic ${carried ?? (await resticVersion())}${sftp}`)
  } catch (error) {
    if (!isSwarmError(error, 'FAILED_PRECONDITION')) throw error
    const [reason = '', advice = ''] = errorText(error).split('; ')
    return warn(check, reason, advice)
  }
}
