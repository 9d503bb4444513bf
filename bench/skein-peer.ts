/** Runs a Skein daemon as a peer, in its own network namespace, as the only manager of a swarm. */
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { Daemon } from '../cluster-tests/harness/peers/daemon.ts'
import { SKEIN } from '../scripts/daemon-process.ts'
import { startManager } from './manager-peer.ts'
import type { Peer } from './peer.ts'

/** Gives the namespace the address in `$1`, and then runs the daemon. */
const SCRIPT = `ip link set lo up && ip link add eth0 up type bridge &&
  ip address add "$1/24" dev eth0 && shift && exec "$@"`

interface SkeinOptions {
  /** Defaults to this checkout. */
  readonly program?: string
  /**
   * The node's address. The default is not a loopback address, on which a node would leave out the
   * kernel data plane and DNS.
   */
  readonly address?: string
  readonly env?: Readonly<Record<string, string>>
}

/** Starts a daemon in a directory under `parent` and makes it a manager. */
export async function startSkein(parent: string, options: SkeinOptions): Promise<Peer> {
  const { program = SKEIN, address = '192.0.2.1', env = {} } = options
  const directory = mkdtempSync(join(parent, 'skein-'))
  const socketPath = join(directory, 'skein.sock')
  const listenAddress = `${address}:2377`
  const files = ['--data-dir', join(directory, 'data'), '--socket', socketPath]
  const command = [program, 'daemon', ...files, '--listen-addr', listenAddress, '--offline']
  const daemon = new Daemon(directory, socketPath, {
    file: 'unshare',
    args: ['--net', 'sh', '-c', SCRIPT, 'sh', address, ...command],
    env,
  })
  return startManager({ name: 'skein', directory, daemon, listenAddress })
}
