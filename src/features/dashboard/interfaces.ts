/** What the API needs to know about the dashboard that this node serves. */
import type { ListenAddress, PortStatus, TlsFiles } from '../../http/port-settings.ts'
import type { DashboardTokens } from './tokens.ts'

/** The settings of `--ui-addr`. */
export interface DashboardPortOptions extends ListenAddress {
  /** If undefined, the node uses a certificate of its own. */
  readonly tls: TlsFiles | undefined
}

export interface Dashboard {
  /** Tokens can be listed and revoked even while the port is off. @throws STORAGE_CORRUPT */
  tokens(): Promise<DashboardTokens>
  /** Undefined unless the daemon runs with `--ui-addr`. */
  endpoint(): DashboardEndpoint | undefined
}

export interface DashboardEndpoint extends PortStatus {
  /** The URLs at which a browser may reach the port, the most likely first. */
  readonly urls: readonly string[]
  /** The certificate's SHA-256 fingerprint. Undefined if the certificate cannot be read. */
  readonly fingerprint: string | undefined
}

export interface DashboardComponents {
  readonly dashboard?: Dashboard
}
