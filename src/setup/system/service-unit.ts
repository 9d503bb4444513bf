import { readTextFile } from '../../base/json-file.ts'
import { DAEMON_UNIT } from '../../host/unit-names.ts'

/** Whether systemd runs this process as Skein's own service. */
export async function isServiceUnit(): Promise<boolean> {
  const cgroups = (await readTextFile('/proc/self/cgroup')) ?? ''
  return cgroups.includes(`.slice/${DAEMON_UNIT}\n`)
}
