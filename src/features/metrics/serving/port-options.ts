/** The settings of the metrics port. */
import type { ListenAddress, TlsFiles } from '../../../http/port-settings.ts'

export interface MetricsPortOptions extends ListenAddress {
  /** Whether only programs on this machine can connect. */
  readonly isLoopback: boolean
  /** File with the bearer token that clients must send. */
  readonly tokenFile?: string | undefined
  readonly tls?: TlsFiles | undefined
}
