/** The start-up step that chooses the runtimes. It runs while the host's kernel is being probed. */
import { copyLayers } from '../../image/storage/layer-copy.ts'
import type { LatestMembership } from '../../node/latest-membership.ts'
import type { HostKernel } from '../../node/network/host-kernel.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { TaskNetworks } from '../../runtime/executor.ts'
import { openRuntimes } from '../../runtime/open-runtimes.ts'
import { ApiSocket } from './api-socket.ts'
import type { Startup } from './startup.ts'

export interface ProbedRuntimes {
  readonly runtimes: Runtimes
  readonly apiSocket: ApiSocket
  /** Stops the probes that continue in the background. */
  readonly probes: AsyncDisposable
}

export async function probeRuntimes(
  { options, base, started }: Startup,
  membership: LatestMembership,
  kernel: Promise<HostKernel>,
): Promise<ProbedRuntimes> {
  const probes = started.use(new AsyncDisposableStack())
  const apiSocket = new ApiSocket(options.socketPath)
  const runtimes = await openRuntimes(
    { ...base, networks: networksOf(kernel), copyLayers },
    { ...options, swarm: membership, apiSocket: apiSocket.whenListening },
    probes,
  )
  return { runtimes, apiSocket, probes }
}

/** The test container has no network, so it does not have to wait for the kernel's probes. */
function networksOf(kernel: Promise<HostKernel>): TaskNetworks {
  return {
    attach: async (...request) => (await kernel).taskNetworks.attach(...request),
    probe: async (id) => (await kernel).taskNetworks.probe(id),
    dispose: async () => (await kernel).taskNetworks.dispose(),
    async detach(taskId) {
      // A failed probe stops the daemon, but the test container must still be removed.
      const [probed] = await Promise.allSettled([kernel])
      if (probed.status === 'fulfilled') await probed.value.taskNetworks.detach(taskId)
    },
  }
}
