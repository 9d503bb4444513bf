/** Describes the state of `--unlock-tpm` for `GET /info` and `skein doctor`. */
import type { SwarmStatus } from '../../cluster/swarm-status.ts'

export interface TpmJson {
  readonly State: 'unused' | 'sealing' | 'sealed' | 'failed' | 'locked'
  readonly Summary: string
  /** Empty if there is nothing to fix. */
  readonly Problem: string
}

/** Returns undefined if the daemon runs without the option. */
export function tpmJson(status: SwarmStatus): TpmJson | undefined {
  const { tpm, state, controlAvailable, unlockObstacle = '' } = status
  if (tpm === undefined) return undefined
  if (state === 'locked')
    return { State: 'locked', Summary: 'could not unlock this manager', Problem: unlockObstacle }
  // A manager that unsealed its key but could not resume may since have left the swarm.
  const State = state === 'inactive' ? 'unused' : tpm.state
  const summaries = {
    unused: `not in use (${controlAvailable ? 'autolock is off' : 'not an active manager'})`,
    sealing: 'sealing the key',
    sealed: `key sealed (${tpm.pcrs === '' ? 'no PCRs' : `PCRs ${tpm.pcrs}`})`,
    failed: 'may not unlock this manager after a restart',
  }
  const isUnprotected = State === 'unused' && controlAvailable
  const hint = isUnprotected ? 'the disk is not protected; run skein swarm update --autolock' : ''
  return { State, Summary: summaries[State], Problem: tpm.problem ?? hint }
}
