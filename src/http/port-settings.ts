/** The settings and the state that the daemon's optional TCP ports have in common. */

export interface ListenAddress {
  /** An IP address, or undefined for all IPv4 and IPv6 addresses. */
  readonly host: string | undefined
  readonly port: number
}

/** Paths of PEM files. */
export interface TlsFiles {
  readonly certificateFile: string
  readonly keyFile: string
  /** If this is set, clients need a certificate from one of the authorities in the file. */
  readonly clientCaFile?: string | undefined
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
