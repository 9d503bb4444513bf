/** Parses the ports of `skein port-forward`. */
import { PORT_MAX } from '../../../cli/flags/daemon-values.ts'
import { usageError } from '../../../cli/parser/command.ts'

export interface PortPair {
  /** 0 for any free port. */
  readonly local: number
  readonly remote: number
}

const PAIR = /^(?:(?:(?<host>.+):)?(?<local>\d*):)?(?<remote>\d+)(?:\/(?<protocol>\w+))?$/

/** @throws CommandError */
export function parsePortPair(text: string): PortPair {
  const invalid = (reason: string): Error => usageError(`invalid port "${text}": ${reason}`)
  const groups = PAIR.exec(text.trim().toLowerCase())?.groups
  if (groups === undefined) throw invalid('must be PORT or LOCAL:PORT, such as 8080:80')
  const { host = 'localhost', remote, local = remote, protocol = 'tcp' } = groups
  if (protocol !== 'tcp') throw invalid('only TCP can be forwarded')
  if (host !== 'localhost' && host !== '127.0.0.1') {
    throw invalid('the command listens only on 127.0.0.1; publish the port to share it')
  }
  const pair = { local: Number(local), remote: Number(remote) }
  if (pair.remote >= 1 && Math.max(pair.local, pair.remote) <= PORT_MAX) return pair
  throw invalid(`ports range from 1 to ${PORT_MAX}`)
}
