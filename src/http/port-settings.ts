/** The settings and the state of the daemon's optional TCP ports. */

export interface ListenAddress {
  /** An IP address, or undefined for all IPv4 and IPv6 addresses. */
  readonly host: string | undefined
  readonly port: number
  /** The daemon's variables that are in effect, which messages name instead of their flags. */
  readonly variables?: readonly string[]
}

/** Paths of PEM files. */
export interface TlsFiles {
  readonly certificateFile: string
  readonly keyFile: string
  /** If this is set, clients need a certificate from one of the authorities in the file. */
  readonly clientCaFile?: string | undefined
}

/** The settings of `--metrics-addr`. */
export interface MetricsPortOptions extends ListenAddress {
  /** Whether only programs on this machine can connect. */
  readonly isLoopback: boolean
  /** File with the bearer token that clients must send. */
  readonly tokenFile?: string | undefined
  readonly tls?: TlsFiles | undefined
}

/** The settings of `--ui-addr`. */
export interface DashboardPortOptions extends ListenAddress {
  /** If undefined, the node uses a certificate of its own. */
  readonly tls: TlsFiles | undefined
}

export interface PortStatus {
  /** For example `https://0.0.0.0:9323`. */
  readonly url: string
  /** If the port is not open, explains why and what to do. */
  readonly problem: string | undefined
}

/** Returns the rows that describe a port in `GET /info`. */
export function portStatus(name: string, port: PortStatus | undefined): readonly string[][] {
  if (port === undefined) return []
  if (port.problem === undefined) return [[name, port.url]]
  return [
    [name, 'not reachable'],
    [`${name} Reason`, port.problem],
  ]
}
