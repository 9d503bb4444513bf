import { SwarmError } from '../../base/errors.ts'

/** Another node has refused a request. The code is UNAVAILABLE, because a retry may succeed. */
export class PeerDeniedError extends SwarmError {
  constructor(message: string) {
    super('UNAVAILABLE', message)
  }
}
