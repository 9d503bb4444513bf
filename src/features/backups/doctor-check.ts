/** Reports whether this machine can make scheduled backups. */
import { errorText, isSwarmError } from '../../base/errors.ts'
import { findTool } from '../../host/find-tool.ts'
import { installCommandFor } from '../../host/requirements/installed.ts'
import { PROGRAMS } from '../../host/requirements/programs.ts'
import { pass, warn, type Check, type Finding } from '../../setup/doctor/finding.ts'

const NAME = 'backups'

export const backupCheck: Check = { name: NAME, run: checkBackups }

async function checkBackups(): Promise<Finding> {
  const command = installCommandFor(PROGRAMS.restic)
  if (findTool('restic') === undefined)
    return pass(NAME, `restic (optional) is not installed; for scheduled backups, run ${command}`)
  const { resticVersion } = await import('./restic.ts')
  try {
    const sftp = findTool('ssh') ? '' : `; for SFTP, run ${installCommandFor(PROGRAMS.ssh)}`
    return pass(NAME, `restic ${await resticVersion()}${sftp}`)
  } catch (error) {
    if (!isSwarmError(error, 'FAILED_PRECONDITION')) throw error
    const [reason = '', advice = ''] = errorText(error).split('; ')
    return warn(NAME, reason, advice)
  }
}
