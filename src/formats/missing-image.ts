/** The wording for an image that the swarm lacks, which every command and report shares. */
import { SwarmError } from '../base/errors.ts'

/** It does not claim that the network is down, because the link may only be slow. */
export const OFFLINE_ADVICE =
  'to get an image without a registry, run skein image load --input FILE on a manager, ' +
  'or apply a bundle: skein bundle apply FILE'

/** The same advice for a problem, which names only one command. */
export const LOAD_ADVICE =
  'apply a bundle with the image, or run on a manager: skein image load --input FILE'

export const NOT_ON_ANY_NODE = 'not found on any reachable node'

/** The error for an image that no reachable node has. `reason` says why no registry supplies it. */
export function imageNotFound(subject: string, reason?: string): SwarmError {
  const message = [`${subject}: ${NOT_ON_ANY_NODE}`, reason ?? [], OFFLINE_ADVICE].flat().join('; ')
  return new SwarmError('NOT_FOUND', message)
}

/** Removes the advice from a message, for a report that gives it separately. */
export function withoutOfflineAdvice(message: string): string {
  return message.replace(`; ${OFFLINE_ADVICE}`, '')
}
