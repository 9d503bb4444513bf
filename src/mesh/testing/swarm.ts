/**
 * Real meshes on loopback for tests, with real libp2p and sockets on ports that the kernel picks.
 */
import { systemClock, type Clock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { until } from '../../base/testing/until.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { createMesh, type MeshHost, type MeshOptions } from '../mesh.ts'

/** The system clock and random source, with logging disabled. */
export const components = { clock: systemClock, random: systemRandom, log: silentLogger }

/**
 * A generous dial timeout, because loopback loses nothing and a slow dial only means a busy
 * machine.
 */
const DIAL_TIMEOUT_MS = 30_000

/** Starts a mesh on 127.0.0.1 with a new key. */
export function loopbackMesh(
  options: Partial<MeshOptions> = {},
  clock: Clock = systemClock,
): Promise<MeshHost> {
  return createMesh(
    { ...components, clock },
    {
      privateKeySeed: systemRandom.bytes(32),
      listenAddresses: ['/ip4/127.0.0.1/tcp/0'],
      format: LATEST_FORMAT,
      ...options,
      timers: { dialTimeoutMs: DIAL_TIMEOUT_MS, ...options.timers },
    },
  )
}

/** Makes all the meshes members of each other. */
export function connectAll(meshes: readonly MeshHost[]): void {
  const members = meshes.map((mesh) => mesh.self)
  for (const mesh of meshes) mesh.setMembers(members)
}

/** Resolves when every mesh reaches every other. */
export async function waitUntilConnected(meshes: readonly MeshHost[]): Promise<void> {
  await until(() =>
    meshes.every((mesh) => {
      const peers = mesh.peers()
      return peers.length === meshes.length - 1 && peers.every((peer) => peer.reachable)
    }),
  )
}

/** Waits for `delayMs`. Intended for tests that check that something does not happen. */
export function pause(delayMs: number): Promise<void> {
  return new Promise((resolve) => systemClock.after(delayMs, resolve))
}

/** Returns the error that `promise` rejects with. Rejects if it resolves. */
export async function rejectionOf(
  promise: Promise<unknown>,
): Promise<Error & { readonly code?: string }> {
  try {
    await promise
  } catch (error) {
    if (error instanceof Error) return error
    throw new Error('a value other than an Error was thrown', { cause: error })
  }
  throw new Error('expected a rejection')
}
