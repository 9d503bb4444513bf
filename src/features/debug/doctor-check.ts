import { carriedVersionFor } from '../../host/carried/provide.ts'
import { hasFile, installAdviceFor } from '../../host/requirements/installed.ts'
import { PROGRAMS } from '../../host/requirements/programs.ts'
import { pass, type Finding } from '../../setup/doctor/finding.ts'

export async function checkBusybox(check: string, dataDirectory: string): Promise<Finding> {
  const { busybox } = PROGRAMS
  if (hasFile('busybox') || (await carriedVersionFor(busybox, dataDirectory)) !== undefined)
    return pass(check, 'BusyBox is available for skein debug')
  const advice = `for skein debug without --image, ${installAdviceFor(busybox)}`
  return pass(check, `BusyBox (optional) is not installed; ${advice}`)
}
