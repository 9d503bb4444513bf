/** Runs a private dockerd as a peer. */
import { mkdtempSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { privateDockerd } from '../cluster-tests/harness/peers/dockerd.ts'
import { startManager } from './manager-peer.ts'
import type { Peer } from './peer.ts'

/** The swarm's listen address inside the namespace. */
const LISTEN_ADDRESS = '127.0.0.1:2377'

/**
 * Starts dockerd in a directory under `parent` and makes it a manager. `DOCKERD` selects another
 * release than the installed one, whose containerd and runc are in the same folder.
 * @throws if `docker.io` is not installed
 */
export async function startDocker(parent: string): Promise<Peer> {
  const directory = mkdtempSync(join(parent, 'docker-'))
  const program = process.env['DOCKERD']
  const options = program === undefined ? {} : { programs: dirname(program) }
  const daemon = privateDockerd(directory, ['unshare', '--net', '--mount'], options)
  return startManager({ name: 'docker', directory, daemon, listenAddress: LISTEN_ADDRESS })
}
