/** Parsers that the flags of the metrics port and of the dashboard's port share. */
import { isIP } from 'node:net'
import type { ListenAddress, TlsFiles } from '../../http/port-settings.ts'
import { invalidFlag, usageError, type CommandError } from '../parser/command.ts'
import { PORT_MAX } from './daemon-values.ts'

/** Returns the value of a flag or of its environment variable. */
export type ReadOption = (name: string) => string | undefined

/** Parses `IP:PORT`, `[IPV6]:PORT`, `localhost:PORT`, or `:PORT` for all addresses. */
export function parseAddress(flag: string, text: string, examplePort: number): ListenAddress {
  const [, ipv6, ipv4, digits] = /^(?:\[(.+)\]|([^:]+))?:(\d{1,5})$/.exec(text) ?? []
  const host = ipv4?.toLowerCase() === 'localhost' ? '127.0.0.1' : (ipv4 ?? ipv6)
  const port = Number(digits)
  const isHost = host === undefined || isIP(host) === (ipv6 === undefined ? 4 : 6)
  if (isHost && port > 0 && port <= PORT_MAX) return { host, port }
  const examples = `127.0.0.1:${examplePort} or [::]:${examplePort}`
  throw invalidFlag(flag, text, `must be an IP address and a port, such as ${examples}, or "off"`)
}

/** Parses `--PREFIX-tls-cert` and `--PREFIX-tls-key`, which require each other. */
export function parseTls(prefix: string, option: ReadOption): TlsFiles | undefined {
  const [certificateFlag, keyFlag] = [`${prefix}-tls-cert`, `${prefix}-tls-key`]
  const [certificateFile, keyFile] = [option(certificateFlag), option(keyFlag)]
  if (certificateFile !== undefined && keyFile !== undefined) return { certificateFile, keyFile }
  if (certificateFile !== undefined) throw missingFlag(certificateFlag, `--${keyFlag}`)
  if (keyFile !== undefined) throw missingFlag(keyFlag, `--${certificateFlag}`)
  return undefined
}

export function missingFlag(name: string, required: string): CommandError {
  return usageError(`--${name} requires ${required}`)
}
