/** Reports whether this machine can build images, and for which other platforms. */
import { existsSync, readFileSync } from 'node:fs'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { findBuildah } from './buildah/installation.ts'
import { findTool } from '../../host/find-tool.ts'
import { installCommandFor } from '../../host/requirements/installed.ts'
import { PROGRAMS } from '../../host/requirements/programs.ts'
import { pass, warn, type Finding } from '../../setup/doctor/finding.ts'

/** QEMU's names for the architectures of common nodes, with Docker's. */
const EMULATORS = { x86_64: 'amd64', aarch64: 'arm64', arm: 'arm', riscv64: 'riscv64' } as const

export async function checkBuilds(check: string): Promise<Finding> {
  // Most nodes never build, so a missing Buildah is not worth a warning.
  if (findTool('buildah') === undefined) {
    const command = installCommandFor(PROGRAMS.buildah)
    return pass(check, `Buildah is not installed; to build images here, run ${command}`)
  }
  try {
    const { version } = await findBuildah()
    const emulated = Object.entries(EMULATORS).filter(([name]) => isRegistered(name))
    const others =
      emulated.length === 0
        ? 'RUN steps for other platforms need qemu-user-static'
        : `RUN steps can also emulate ${emulated.map(([, name]) => name).join(', ')}`
    return pass(check, `Buildah ${version}; ${others}`)
  } catch (error) {
    if (!isSwarmError(error, 'FAILED_PRECONDITION')) throw error
    const [reason = '', ...advice] = errorText(error).replace('build: ', '').split('; ')
    return warn(check, reason, advice.join('; '))
  }
}

/** Only an emulator with the flag F works inside a container, which does not have its program. */
function isRegistered(architecture: string): boolean {
  const path = `/proc/sys/fs/binfmt_misc/qemu-${architecture}`
  return existsSync(path) && /^enabled$[^]*^flags: \w*F/m.test(readFileSync(path, 'utf8'))
}
