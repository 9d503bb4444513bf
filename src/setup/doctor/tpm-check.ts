/** Reports whether `--unlock-tpm` works. Without that option, it does not touch the TPM. */
import type { TpmJson } from '../../api/system/tpm-json.ts'
import type { Clock } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { TpmOptions } from '../../cluster/tpm/tpm.ts'
import { findTool } from '../../host/find-tool.ts'
import { fail, pass, warn, type Check, type Finding } from './finding.ts'

const NAME = 'TPM'

const ADVICE = 'see "Unlock with a TPM" in docs/reference/security.md'

export interface TpmCheckOptions {
  /** The option in the doctor's own environment. */
  readonly unlockTpm?: TpmOptions | undefined
  /** The state that the running daemon reports, if it has the option. */
  readonly daemonTpm?: TpmJson | undefined
}

export function tpmCheck(clock: Clock, { unlockTpm, daemonTpm }: TpmCheckOptions): Check {
  const run = async (): Promise<Finding> => {
    if (daemonTpm !== undefined) return daemonFinding(daemonTpm)
    if (unlockTpm !== undefined) return await trySealing(clock, unlockTpm)
    const tools = findTool('tpm2_unseal') === undefined ? ', and would need tpm2-tools' : ''
    return pass(NAME, `--unlock-tpm (optional) is not set${tools}`)
  }
  return { name: NAME, run }
}

function daemonFinding({ State, Summary, Problem }: TpmJson): Finding {
  if (Problem === '') return pass(NAME, Summary)
  const message = `${Summary}: ${Problem}`
  if (State === 'locked') return fail(NAME, message, 'run skein swarm unlock, which seals again')
  return (State === 'failed' ? fail : warn)(NAME, message, ADVICE)
}

async function trySealing(clock: Clock, options: TpmOptions): Promise<Finding> {
  const { Tpm } = await import('../../cluster/tpm/tpm.ts')
  const tpm = new Tpm({ clock }, options)
  try {
    await tpm.unseal(await tpm.seal(Buffer.from('skein doctor')))
    return pass(NAME, `the TPM at ${options.tcti} can seal and unseal a key`)
  } catch (error) {
    if (!isSwarmError(error)) throw error
    return fail(NAME, errorText(error), ADVICE)
  }
}
