/** A process on the simulated network. */
import type { ServerId, TransportHandler } from '../../../runtime/interfaces.ts'
import type { Host } from '../event.ts'

export interface Endpoint {
  readonly id: ServerId
  readonly host: Host
  readonly handler: TransportHandler
}
