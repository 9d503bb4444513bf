/**
 * Turns a daemon into a peer: the only manager of its own swarm, with the benchmark image loaded.
 */
import type { Daemon } from '../cluster-tests/harness/peers/daemon.ts'
import { benchImage } from './image.ts'
import type { Peer, PeerName } from './peer.ts'

interface ManagerOptions {
  readonly name: PeerName
  readonly directory: string
  readonly daemon: Daemon
  /** For example, `127.0.0.1:2377`. The manager also advertises this address. */
  readonly listenAddress: string
}

/** Starts the daemon, creates a swarm and loads the image. Cleans up if any step fails. */
export async function startManager(options: ManagerOptions): Promise<Peer> {
  const { name, directory, daemon, listenAddress } = options
  try {
    await daemon.start()
    await daemon.client.initSwarm(listenAddress, listenAddress.replace(/:\d+$/, ''))
    await daemon.client.loadImage(benchImage())
  } catch (error) {
    await daemon.remove()
    throw error
  }
  return {
    name,
    directory,
    client: daemon.client,
    pid: () => daemon.pid,
    startupMs: () => daemon.startupMs,
    async restart() {
      await daemon.stop()
      await daemon.start()
    },
    async stop() {
      try {
        // Leaving the swarm removes the containers, devices and namespaces, which would otherwise
        // outlive the daemon.
        await daemon.client.leaveSwarm()
      } finally {
        await daemon.remove()
      }
    },
  }
}
