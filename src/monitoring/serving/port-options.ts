/** The settings of the metrics port. */
export interface MetricsPortOptions {
  /** An IP address, or undefined for all IPv4 and IPv6 addresses. */
  readonly host: string | undefined
  readonly port: number
  /** Whether only programs on this machine can connect. */
  readonly isLoopback: boolean
  /** File with the bearer token that clients must send. */
  readonly tokenFile?: string | undefined
  readonly tls?: TlsFiles | undefined
}

/** Paths of PEM files. */
export interface TlsFiles {
  readonly certificateFile: string
  readonly keyFile: string
  /** If this is set, clients need a certificate from one of the authorities in the file. */
  readonly clientCaFile?: string | undefined
}
